package mysqllock_test

import (
	"context"
	"syscall"
	"testing"
	"time"

	"github.com/go-sql-driver/mysql"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/drivertest"
	"github.com/holdfast-go/holdfast/internal/testserver/mysqltest"
	"github.com/holdfast-go/holdfast/store/mysqllock"
)

func TestMain(m *testing.M) {
	_ = mysql.SetLogger(&mysql.NopLogger{}) // of connections that are lost on purpose
	drivertest.Main(m, func(url string, _ time.Duration) (driver.Store, error) {
		return mysqllock.OpenStore(context.Background(), url)
	})
}

func start(t *testing.T, args ...string) *mysqltest.Server {
	t.Helper()
	s, err := mysqltest.StartMariaDB(args...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(s.Close)
	return s
}

func suite(t *testing.T, mode string, ttl time.Duration) {
	t.Helper()
	server := start(t)
	drivertest.Run(t, drivertest.Server{
		URL: server.URL() + "?mode=" + mode,
		TTL: ttl,
		Pause: func() func() {
			_ = server.Signal(syscall.SIGSTOP)
			return func() { _ = server.Signal(syscall.SIGCONT) }
		},
		Restart: func() {
			if err := server.Restart(); err != nil {
				t.Error(err)
			}
		},
	})
}

// Waiters poll here, and the suite has many more of them in a process than package holdfast.
func TestLease(t *testing.T)   { suite(t, "lease", 4*time.Second) }
func TestSession(t *testing.T) { suite(t, "session", 0) }
func TestRow(t *testing.T)     { suite(t, "row", 0) }
