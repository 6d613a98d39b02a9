//go:build integration

package redislock_test

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver/redistest"
	"github.com/holdfast-go/holdfast/internal/fixtures/tier"
)

func TestDurabilityIsCheckedWithoutConfig(t *testing.T) {
	t.Parallel()
	server := startServer(t, slices.Concat(documentedUser, []string{"--appendfsync", "everysec"})...)
	if _, err := server.Do("WAITAOF", "0", "0", "0"); err != nil { // it came with Redis 7.2
		_, err := runOnce(t, mustOpen(t, asDocumentedUser(server.URL())), "key")
		wantError(t, "Do on a server that cannot be checked", err, nil)
		return
	}
	stores := []driver.Store{mustOpen(t, asDocumentedUser(server.URL()))}
	if warnings := stores[0].Info().Warnings; !strings.Contains(fmt.Sprint(warnings), "appendfsync always") {
		t.Errorf("the warnings are %q", warnings)
	}
	mustDo(t, server, "ACL", "SETUSER", "default", "-config|get")
	stores = append(stores, mustOpen(t, goRedis+server.URL()), onOwnClient(t, server.URL()))

	var crowd sync.WaitGroup
	for _, s := range stores {
		guard := resultsOf(t.Context(), s).(driver.RunGuard)
		for range storetest.CrowdSize {
			crowd.Go(func() {
				if err := guard.CheckRun(t.Context()); !errors.Is(err, driver.ErrUnsafe) {
					t.Errorf("CheckRun with everysec = %v, want ErrUnsafe", err)
				}
			})
		}
	}
	crowd.Wait()

	mustDo(t, server, "CONFIG", "SET", "appendfsync", "always")
	for i, s := range stores {
		if ran, err := runOnce(t, s, fmt.Sprint(i)); !ran || err != nil {
			t.Errorf("with always, client %d has ran = %t and err = %v", i, ran, err)
		}
	}
}

func TestDurabilityOfClusterIsCheckedWithoutConfig(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	c := started[*redistest.Cluster](t)(redistest.StartCluster(false, documentedUser...))
	_, err := runOnce(t, mustOpen(t, asDocumentedUser(c.URL())), "first")
	wantError(t, "Do with always", err, nil)
	if _, err := c.Primaries[2].Do("WAITAOF", "0", "0", "0"); err == nil {
		for _, primary := range c.Primaries {
			mustDo(t, primary, "CONFIG", "SET", "appendfsync", "everysec")
		}
		_, err = runOnce(t, mustOpen(t, asDocumentedUser(c.URL())), "second")
		wantError(t, "Do with everysec", err, driver.ErrUnsafe)
	}
}

func TestOnlyServerThatCrashCanEmptyRefusesLongUnrenewedLock(t *testing.T) {
	t.Parallel()
	stock, durable := startVolatile(t), startServer(t)
	startReplica(t, durable)
	for url, want := range map[string]error{
		stock.URL():                          driver.ErrUnsafe,
		stock.URL() + "?accept=lost-results": driver.ErrUnsafe,
		stock.URL() + acceptLostLocks:        nil,
		stock.URL() + "?grace=10m":           nil,
		durable.URL():                        nil,
	} {
		info := mustOpen(t, url).Info()
		wantError(t, url, info.CheckUnrenewed(10*time.Minute), want)
	}
}

// asService returns the URL of a proxy that gives the server's operating system as a managed service does.
func asService(t *testing.T, server *redistest.Server, service string) string {
	actual := "os:" + server.Info("os")
	reported := fmt.Sprintf("%-*s", len(actual), "os:"+service) // the reply must keep its length
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	t.Cleanup(func() { listener.Close() })
	go testserver.Serve(listener, func(client net.Conn) {
		defer client.Close()
		backend, err := net.Dial("tcp", server.Addr())
		if err != nil {
			return
		}
		defer backend.Close()
		go func() {
			io.Copy(backend, client)
			backend.Close()
		}()
		for reader := bufio.NewReader(backend); ; {
			line, err := reader.ReadString('\n')
			if err != nil {
				return
			}
			io.WriteString(client, strings.Replace(line, actual, reported, 1))
		}
	})
	return "redis://" + listener.Addr().String()
}

func TestManagedServicesAreNotToldToUseAppendOnlyFile(t *testing.T) {
	t.Parallel()
	server := startVolatile(t)
	memoryDB := mustOpen(t, asService(t, server, "Amazon MemoryDB"))
	_, err := runOnce(t, memoryDB, "first")
	wantError(t, "Do on MemoryDB", err, nil)
	wantError(t, "a long lock on MemoryDB", new(memoryDB.Info()).CheckUnrenewed(time.Hour), nil)

	url := asService(t, server, "Amazon ElastiCache")
	_, err = runOnce(t, mustOpen(t, url), "second")
	storetest.WantErrorText(t, err, driver.ErrUnsafe, "synchronous durability")
	wantError(t, "a long lock on one node", new(mustOpen(t, url).Info()).CheckUnrenewed(time.Hour), driver.ErrUnsafe)
	startReplica(t, server)
	wantError(t, "a long lock with a replica", new(mustOpen(t, url).Info()).CheckUnrenewed(time.Hour), nil)
}

// A published port leads to a container, which may be recreated without its files.
func TestSilentHolderHasNoRivalOnEmptyServerBehindForwardedPort(t *testing.T) {
	t.Parallel()
	for _, prefix := range []string{"", goRedis} {
		server := startServer(t)
		url := prefix + "redis://" + storetest.NewRelay(t, server.Addr()).Addr()
		h := grantAndExit(t, url)
		restartWith(t, server, "--dir", t.TempDir())
		wantWithheld(t, url, h)
	}
}

func TestSocketHasShortPauseOnlyIfItIsTheServersOwn(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	for path, place := range map[string]func(from, to string) error{"link": os.Symlink, "mounted": os.Rename} {
		socket := filepath.Join(dir, path+".sock")
		startStock(t, slices.Concat(durable, []string{"--unixsocket", socket})...)
		must(t, place(socket, filepath.Join(dir, path)))
		if left, _ := pauseOf(t, "unix://"+filepath.Join(dir, path)); (left > driver.GraceMargin) != (path == "mounted") {
			t.Errorf("through the %s socket, the pause has %v left", path, left)
		}
	}
}

// In each history, a durable server comes back within moments, with files that are recent but lack a lock. Its pause
// must not be any shorter for that.
func TestSilentHolderHasNoRivalOnRecentButIncompleteFiles(t *testing.T) {
	t.Parallel()
	t.Run("RollingUpdate", func(t *testing.T) {
		old := startServer(t)
		must(t, openWarm(t, asRemote(old.URL())).Close())
		successor := startStock(t, slices.Concat(durable, []string{"--dir", old.Dir})...) // on a shared volume
		h := grantAndExit(t, asRemote(old.URL()))
		old.Kill()
		wantWithheld(t, asRemote(successor.URL()), h)
	})
	t.Run("CopiedDirectory", func(t *testing.T) {
		server := startServer(t)
		must(t, openWarm(t, asRemote(server.URL())).Close())
		copied := t.TempDir()
		must(t, os.CopyFS(copied, os.DirFS(server.Dir)))
		h := grantAndExit(t, asRemote(server.URL()))
		restartWith(t, server, "--dir", copied)
		wantWithheld(t, asRemote(server.URL()), h)
	})
}

func TestPauseAfterFlushNamesIt(t *testing.T) {
	t.Parallel()
	server := startServer(t)
	running := mustOpen(t, asRemote(server.URL()))
	mustAcquire(t, running, "a")
	mustDo(t, server, "FLUSHDB")
	if _, reason := pauseOf(t, asRemote(server.URL())); !strings.Contains(reason, "a database that nothing flushes") {
		t.Errorf("a new client is paused because %s", reason)
	}
	storetest.WantPaused(t, running, lease("b"), "cache:clear")
}

func TestGraceOffLiftsNoRefusal(t *testing.T) {
	t.Parallel()
	for _, args := range [][]string{{"--appendonly", "no"}, {"--appendfsync", "everysec"}} {
		wantUnsafe(t, startServer(t, args...).URL()+"?grace=0", "With grace=0")
	}
	wantUnsafe(t, startServer(t, evicting...).URL()+"?grace=0", "noeviction")
	storetest.WantNoPause(t, mustOpen(t, startStock(t, durable...).URL()+"?grace=0"))
}
