// Package snippet declares the imports and variables that code blocks in the documentation may assume.
package snippet

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"log"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"os/signal"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-co-op/gocron/v2"
	"github.com/go-redsync/redsync/v4"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/redis/rueidis"
	"github.com/robfig/cron/v3"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/drivertest"
	"github.com/holdfast-go/holdfast/fence"
	"github.com/holdfast-go/holdfast/gocronlock"
	"github.com/holdfast-go/holdfast/holdfasttest"
	"github.com/holdfast-go/holdfast/jobs"
	"github.com/holdfast-go/holdfast/once"
	"github.com/holdfast-go/holdfast/otelholdfast"
	"github.com/holdfast-go/holdfast/server"
	"github.com/holdfast-go/holdfast/sqlrow"
	"github.com/holdfast-go/holdfast/store/anystore"
	"github.com/holdfast-go/holdfast/store/daemonlock"
	"github.com/holdfast-go/holdfast/store/etcdlock"
	"github.com/holdfast-go/holdfast/store/fallback"
	"github.com/holdfast-go/holdfast/store/filelock"
	"github.com/holdfast-go/holdfast/store/hazelcastlock"
	"github.com/holdfast-go/holdfast/store/kubelock"
	"github.com/holdfast-go/holdfast/store/memcachelock"
	"github.com/holdfast-go/holdfast/store/memlock"
	"github.com/holdfast-go/holdfast/store/mongolock"
	"github.com/holdfast-go/holdfast/store/mysqllock"
	"github.com/holdfast-go/holdfast/store/pglock"
	"github.com/holdfast-go/holdfast/store/quorum"
	"github.com/holdfast-go/holdfast/store/redislock"
	"github.com/holdfast-go/holdfast/store/s3lock"
	"github.com/holdfast-go/holdfast/store/zklock"
)

var (
	ctx   context.Context
	db    *sql.DB
	lease *holdfast.Lease
	locks *holdfast.Client
	work  func(context.Context) error
)
