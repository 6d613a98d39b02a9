package main

import (
	"encoding/json"
	"strings"
	"syscall"
	"testing"

	"github.com/holdfast-go/holdfast/internal/testserver/etcdtest"
	"github.com/holdfast-go/holdfast/internal/testserver/zktest"
)

// Whatever is wrong is told at once, before the store is asked, and nothing runs.
func TestBadCalls(t *testing.T) {
	s := fileShop(t)
	for _, c := range []struct {
		call  string
		texts []string
	}{
		{"", []string{"a command is missing"}},
		{"lss", []string{`unknown command "lss"`, "ls"}},
		{"run", []string{"the name is missing", "the command is missing"}},
		{"run -- rm -- run_test", []string{"the name is missing"}},
		{"run -- sudo -- echo ran", []string{"the name is missing"}},
		{"elect -- rm -f -- ran", []string{"the name is missing"}},
		{"cron --one-host -- env -- echo ran a", []string{"the name is missing"}},
		{"elect L M -- echo ran", []string{`more than one name: ["L" "M"]`}},
		{"run L echo ran", []string{"put -- between the name and the command: holdfast run L -- echo ran"}},
		{"run --wat --wait 5 --ttl 1ms --slots 0 --store redis://u:hunter2@:x L -- echo ran", []string{
			"--wat", `--wait "5"`, "TTL 1ms", `--slots "0"`, "host 1 is missing",
		}},
		{"run --ttl 0 L -- echo ran", []string{`--ttl "0"`}},
		{"run --shared --slots 2 L -- echo ran", []string{"--shared and --slots exclude each other"}},
		{"run --store= L -- echo ran", []string{"the URL of the store is empty"}},
		{"run --store memory:// L -- echo ran", []string{"excludes nobody"}},
		{"run --store nosuch://u:hunter2@h L -- echo ran", []string{"must begin with etcd://, file://"}},
		{"break L", []string{"--token or --owner is missing"}},
		{"show", []string{"show takes one NAME"}},
		{"show --ttl 3s L", []string{"unknown flag: --ttl"}},
		{"acquire L", []string{"use holdfast run"}},
	} {
		out := s.start(strings.Fields(c.call)...).ends(64, c.texts...)
		if strings.Contains(out, "hunter2") || strings.HasPrefix(out, "ran") {
			t.Errorf("%s: %s", c.call, out)
		}
	}
	s.start("run", "", "--", "echo", "ran").ends(64, "the name is missing")
	s.start("run", "--", "-name", "--", "echo", "fine").ends(0, "fine")
	s.start("run", "L", "--", "nosuch").ends(127, "nosuch: command not found")
	s.start("ls", "--store", "file:///no/such").ends(69, "/no/such")
}

func TestHandles(t *testing.T) {
	s, _ := redisShop(t)
	s.launch("bash", "-ec", `eval "$(holdfast acquire --ttl 1h "it's")"; export HOLDFAST_HANDLE
		holdfast run --wait 0 "$HOLDFAST_NAME" -- true || echo status $?
		eval "$(holdfast renew --ttl 2h)"; holdfast check; holdfast show "it's"; holdfast release; holdfast check`).
		ends(77, "status 75", "free in 2h unless renewed", "the handle does not hold its lock any more")
	s.hold("L")
	s.launch("bash", "-c", `HOLDFAST_HANDLE=old
		eval "$(holdfast acquire --wait 0 L)" || echo "status $?, $HOLDFAST_HANDLE."
		eval "$(HOLDFAST_HANDLE=x holdfast renew)"`).ends(64, "status 75, .")
}

func TestLook(t *testing.T) {
	s := fileShop(t)
	name := "a\u202eb"
	_, token, _ := s.hold(name)
	s.hold("orders/1")
	s.start("ls").ends(0, `a\u202eb`, "orders/1", "web1/job[77]")
	var r struct {
		Name    string
		Holders []struct {
			Token, Host string
			PID         int
		}
	}
	out := s.start("ls", "--json", "a").ends(0)
	err := json.Unmarshal([]byte(out), &r)
	if err != nil || r.Name != name || r.Holders[0].Token != token || r.Holders[0].PID != 77 {
		t.Errorf("%v: %s", err, out)
	}
	s.start("__complete", "run", "or").ends(0, "orders/1\n")
	s.launch("sh", "-c", "holdfast ls >/dev/full").ends(74, "cannot write the output")
}

// Each store does what its class promises, by its URL.
func TestDoctor(t *testing.T) {
	s, server := redisShop(t)
	_, _ = server.Do("CONFIG", "SET", "appendonly", "no")
	s.start("doctor", "--json").ends(0, `"class":"C"`, "set appendonly yes", `"ok":true`)
	etcd, err := etcdtest.Start(1)
	if err != nil {
		t.Fatal(err)
	}
	defer etcd.Close()
	zookeeper, err := zktest.Start()
	if err != nil {
		t.Fatal(err)
	}
	defer zookeeper.Close()
	for _, store := range []string{etcd.URL(), zookeeper.URL()} {
		s.store = store
		s.start("doctor").ends(0, "class     A", "a waiter has it ")
		p, _, _ := s.hold("L")
		s.start("run", "--wait", "0", "L", "--", "true").ends(75, "L is held by web1/job[77]")
		_ = p.Process.Signal(syscall.SIGTERM)
		p.ends(143)
	}
}
