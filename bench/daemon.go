package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"

	goredis "github.com/redis/go-redis/v9"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/internal/testserver"
	"github.com/holdfast-go/holdfast/internal/testserver/redistest"
	"github.com/holdfast-go/holdfast/store/daemonlock"
	"github.com/holdfast-go/holdfast/store/redislock"
)

// daemon is holdfastd backed by Redis. Its address is a directory with one Unix socket per protocol.
var daemon = store{
	name:  "holdfastd",
	start: startDaemon,
	label: "HTTP",
	open: func(ctx context.Context, dir string, o *holdfast.Options) (*holdfast.Client, error) {
		return daemonlock.Open(ctx, "holdfast+unix://"+dir+"/http", o)
	},
	peers: []locker{{"RESP", "", func(dir string) (cycle, error) {
		ctx := context.Background()
		conn := goredis.NewClient(&goredis.Options{Network: "unix", Addr: dir + "/resp"}).Conn()
		return func(name string) error {
			if err := conn.Do(ctx, "LOCK", name).Err(); err != nil {
				return err
			}
			return conn.Do(ctx, "UNLOCK", name).Err()
		}, nil
	}}},
	baseline:        locker{"direct Redis access", "", opener(openSocket).cycle},
	workloads:       []int{uncontended},
	overheadTargets: []float64{3, 2},
}

func openSocket(ctx context.Context, dir string, o *holdfast.Options) (*holdfast.Client, error) {
	return redislock.Open(ctx, "redis+unix://"+dir+"/redis", o)
}

func startDaemon() (server, error) {
	const program = "../.tools/holdfastd"
	build := exec.Command("go", "build", "-o", program, "./holdfastd")
	build.Dir = "../cmd"
	if text, err := build.CombinedOutput(); err != nil {
		return server{}, fmt.Errorf("%w: %s", err, text)
	}
	dir, err := testserver.TempDir("bench")
	if err != nil {
		return server{}, err
	}
	redis, err := redistest.Start("--unixsocket", dir+"/redis")
	if err != nil {
		return server{}, err
	}
	process := testserver.Process{Log: dir + "/log"}
	err = process.Start(exec.Command(program, "--store", "redis+unix://"+dir+"/redis",
		"--listen", dir+"/http", "--redis-listen", dir+"/resp"))
	if err == nil {
		err = process.WaitReady(func() bool {
			_, err := os.Stat(dir + "/resp")
			return err == nil
		})
	}
	return server{dir, "backed by Redis, over Unix sockets", func() {
		process.Kill()
		redis.Close()
		_ = os.RemoveAll(dir)
	}}, err
}
