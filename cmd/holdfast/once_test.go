package main

import (
	"bytes"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/holdfast-go/holdfast/internal/testserver/etcdtest"
	"github.com/holdfast-go/holdfast/internal/testserver/mysqltest"
	"github.com/holdfast-go/holdfast/internal/testserver/pgtest"
)

// log returns the contents of the file "log", to which test commands append.
func (s *shop) log() string {
	text, _ := os.ReadFile(filepath.Join(s.dir, "log"))
	return string(text)
}

// A repeated call replays the output and exit status without running the command.
func TestOnce(t *testing.T) {
	eachShop(t, func(s *shop) {
		var outs, errs [2]bytes.Buffer
		for i := range 2 {
			cmd := exec.Command(binary, "once", "--store", s.store, "k", "--", "sh", "-c",
				`echo ran >>log; head -c 3000000 /dev/urandom; printf "e\0\377" >&2; exit 3`)
			cmd.Dir, cmd.Stdout, cmd.Stderr = s.dir, &outs[i], &errs[i]
			if _ = cmd.Run(); cmd.ProcessState.ExitCode() != 3 {
				t.Errorf("status %v", cmd.ProcessState)
			}
		}
		if s.log() != "ran\n" || outs[0].Len() != 3000000 || !bytes.Equal(outs[0].Bytes(), outs[1].Bytes()) ||
			errs[0].String() != "e\x00\xff" || errs[1].String() != "e\x00\xff" {
			t.Errorf("log %q; %d and %d bytes, %q and %q", s.log(), outs[0].Len(), outs[1].Len(), &errs[0], &errs[1])
		}
		s.start("once", "--prefix", "other/", "k", "--", "echo", "other").ends(0, "other")
		s.start("once", "--forget", "k").ends(0)
		s.start("once", "--forget", "k").ends(1, "no run is recorded for key k")
		s.start("once", "k", "--", "echo", "again").ends(0, "again")
		s.start("once", "k", "--", "echo", "never").ends(0, "again")
		s.start("once", "long", "--", "sh", "-c", "head -c 3000001 /dev/zero").ends(0)
		s.start("once", "long", "--", "true").ends(0, "output is truncated")
		s.start("once", "outer", "--", "holdfast", "once", "outer", "--", "echo", "inner").ends(0, "inner")
	})
}

// A group that shares a lock directory also shares its results.
func TestOnceShared(t *testing.T) {
	dir := t.TempDir()
	err := os.Chmod(dir, 0o770)
	out, failed := exec.Command(binary, "once", "--store", "file://"+dir, "k", "--", "true").CombinedOutput()
	info, missing := os.Stat(filepath.Join(dir, "once%2fk.result"))
	if err = errors.Join(err, failed, missing); err != nil || info.Mode() != 0o660 {
		t.Errorf("%v, %v, %s", err, info, out)
	}
}

// All hosts start a job. One runs it and the others wait for its output; if the first dies, another runs it.
func TestOnceInterrupted(t *testing.T) {
	eachShop(t, func(s *shop) {
		job := []string{
			"once", "--ttl", "3s", "daily", "--", "sh", "-c",
			`echo start >>log; if [ $(wc -l <log) -lt 3 ]; then sleep 1000; fi; echo end | tee -a log`,
		}
		starts := func(n int) {
			s.Helper()
			s.until("the next start", func() bool { return strings.Count(s.log(), "start") == n })
		}
		killed := s.start(job...)
		starts(1)
		stopped := s.start(job...)
		_ = killed.Process.Kill()
		starts(2)
		others := []*process{s.start(job...), s.start(job...)}
		_ = stopped.Process.Signal(syscall.SIGTERM)
		stopped.ends(143)
		for _, p := range others {
			p.ends(0, "end\n")
		}
		if s.log() != "start\nstart\nstart\nend\n" {
			t.Errorf("log %q", s.log())
		}

		careful := s.start("once", "--at-most-once", "--ttl", "3s", "careful", "--", "sh", "-c", "echo begun; sleep 1000")
		careful.says("begun")
		s.start("once", "--wait", "0", "careful", "--", "true").ends(75, "once/careful is held by")
		_ = careful.Process.Kill()
		s.start("once", "--at-most-once", "careful", "--", "echo", "ran").ends(78, "holdfast once --forget careful")

		busy := s.start("once", "busy", "--", "sh", "-c", "echo begun; sleep 1000")
		busy.says("begun")
		s.start("once", "--forget", "busy").ends(0, "busy is still running")
		_ = busy.Process.Kill()
	})
}

// Results are stored in the same database as the locks, in every mode.
func TestOnceInDatabases(t *testing.T) {
	s := fileShop(t)
	mariadb, err1 := mysqltest.StartMariaDB()
	postgres, err2 := pgtest.Start()
	etcd, err3 := etcdtest.Start(1)
	if err := errors.Join(err1, err2, err3); err != nil {
		t.Fatal(err)
	}
	defer mariadb.Close()
	defer postgres.Close()
	defer etcd.Close()
	for _, s.store = range []string{
		etcd.URL(), mariadb.URL(), mariadb.URL() + "?mode=row", postgres.URL(), postgres.URL() + "?mode=session",
	} {
		s.start("once", s.store, "--", "sh", "-c", "echo ran; exit 3").ends(3, "ran")
		s.start("once", s.store, "--", "echo", "again").ends(3, "ran")
		s.start("once", "--forget", s.store).ends(0)
		s.start("once", s.store, "--", "echo", "again").ends(0, "again")
	}
	// Session mode does not report lock owners.
	s.start("run", "L", "--", "holdfast", "run", "L", "--", "true").ends(64, "would wait for itself")
	s.start("run", "L", "--", "holdfast", "run", "M", "--", "echo", "ran").ends(0, "ran")
}

func TestOnceOutlivesItsReader(t *testing.T) {
	s := fileShop(t)
	s.launch("sh", "-c", "holdfast once pipe -- seq 100000 | head -1").ends(0)
	s.launch("sh", "-c", "holdfast once full -- seq 100000 >/dev/full").ends(74, "no space left")
	for _, key := range []string{"pipe", "full"} {
		s.start("once", key, "--", "false").ends(0, "\n99999\n100000\n")
	}
}

func TestOnceCommandNotStarted(t *testing.T) {
	s := fileShop(t)
	s.launch("sh", "-c", "echo '#!/missing' >job; chmod +x job; holdfast once --at-most-once k -- ./job").ends(127)
	s.start("once", "--at-most-once", "k", "--", "echo", "started").ends(0, "started")
}

func TestSchemaIsComplete(t *testing.T) {
	s := fileShop(t)
	s.start("schema", "--store", "mysql://").ends(0, "holdfast_once", "holdfast_fence", "holdfast_tx_lock")
	s.start("schema", "--store", "postgres://").ends(0, "holdfast_once", "holdfast_fence")
}

func TestOnceUsageErrors(t *testing.T) {
	s := fileShop(t)
	s.start("once", "k", "echo", "ran").ends(64, "holdfast once k -- echo ran")
	s.start("once", "--forget").ends(64, "once --forget takes one KEY")
	s.start("once", "--store", "memory://", "k", "--", "echo", "ran").ends(64)
}
