//go:build unix

package main

import (
	"encoding/json"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/internal/wire"
	"github.com/holdfast-go/holdfast/server"
	"github.com/holdfast-go/holdfast/store/anystore"
	"github.com/holdfast-go/holdfast/store/memlock"
)

func TestHandles(t *testing.T) { testHandles(newDaemonEnv(t)) }

func testHandles(e *env) {
	e.launch("bash", "-ec", `eval "$(holdfast acquire --ttl 1h "it's")"; export HOLDFAST_HANDLE
		holdfast run --wait 0 "$HOLDFAST_NAME" -- true || echo status $?
		eval "$(holdfast renew --ttl 3h)"; holdfast renew --ttl 1m; holdfast show "it's"
		holdfast release --after 25h || echo status $?
		holdfast release --after 2h; holdfast show "it's"; holdfast renew`).
		wantExit(77, "status 75", "expires in 3h", "status 64", "free in 2h", "the handle no longer holds it's")
}

func TestAcquireAndRenewSetFencingToken(t *testing.T) {
	newDaemonEnv(t).launch("bash", "-euc", `eval "$(holdfast acquire L)"; acquired=$HOLDFAST_FENCING_TOKEN
		unset HOLDFAST_FENCING_TOKEN; eval "$(holdfast renew "$HOLDFAST_HANDLE")"
		[ "$HOLDFAST_FENCING_TOKEN" -eq "$acquired" ]`).wantExit(0)
}

func TestRenewalKeepsHandleTTL(t *testing.T) {
	newDaemonEnv(t).launch("bash", "-ec", `eval "$(holdfast acquire --ttl 20s L)"; export HOLDFAST_HANDLE
		holdfast renew; holdfast show --json L; holdfast renew --json; holdfast release; holdfast show L`).
		wantExit(0, `"ttl_ms":20000`, `"expires_in_ms":1`, "L is free")
}

func TestFailedAcquire(t *testing.T) {
	e := newDaemonEnv(t)
	e.launch("sh", "-c", "holdfast acquire --ttl 1h L 1</dev/null").wantExit(74)
	e.start("acquire", "--wait", "0", "--ttl", "1h", "L").wantExit(0)
	e.launch("bash", "-c", `HOLDFAST_HANDLE=old
		eval "$(holdfast acquire --wait 0 L)" || echo "status $?, $HOLDFAST_HANDLE."
		eval "$(HOLDFAST_HANDLE=x holdfast renew)"`).wantExit(64, "status 75, .")
}

func TestDefaultTTLFitsStore(t *testing.T) {
	e := serveStore(t, memlock.New(), &server.Options{MaxTTL: 20 * time.Second})
	e.start("run", "L", "--", "holdfast", "ls", "--json").wantExit(0, `"ttl_ms":20000`)
	e.start("run", "--ttl", "30s", "L", "--", "true").wantExit(64, "20s")
}

// Adopt allows one user of a handle at a time, but a script's commands may overlap with each other and with that user.
func TestHandleCommandsDoNotAdopt(t *testing.T) {
	e := newDaemonEnv(t)
	var lock, renewed detachedLock
	must(t, json.Unmarshal([]byte(e.start("acquire", "--json", "--prefix", "p/", "L").wantExit(0)), &lock))
	locks, err := anystore.Open(t.Context(), e.store, &holdfast.Options{Prefix: "p/"})
	must(t, err)
	defer locks.Close()
	lease, err := locks.Adopt(t.Context(), lock.Handle)
	must(t, err)
	defer lease.Release()

	must(t, json.Unmarshal([]byte(e.start("renew", "--json", "--prefix", "p/", lock.Handle).wantExit(0)), &renewed))
	if renewed.Name != "L" || renewed.Token != lease.Token() {
		t.Errorf("renew printed %+v, want L with token %d", renewed, lease.Token())
	}
	e.start("release", "--prefix", "p/", lock.Handle).wantExit(0)
}

// The client libraries use the daemon's lease IDs as handles.
func TestHandleWorksWithAnyPrefix(t *testing.T) {
	e := newDaemonEnv(t)
	response, err := http.Post("http"+strings.TrimPrefix(e.store, "holdfast")+"/v1/acquire", "application/json",
		strings.NewReader(`{"name": "shop/L", "ttl_ms": 600000}`))
	must(t, err)
	defer response.Body.Close()
	var lease wire.Lease
	must(t, json.NewDecoder(response.Body).Decode(&lease))

	lock := detachedLock{Handle: lease.ID}
	for prefix, want := range map[string]string{"shop/": "L", "other/": "shop/L", "": "shop/L"} {
		output := e.start("renew", "--json", "--prefix", prefix, lock.Handle).wantExit(0)
		must(t, json.Unmarshal([]byte(output), &lock))
		if lock.Name != want {
			t.Errorf("with the prefix %q, renew printed the name %q, want %q", prefix, lock.Name, want)
		}
	}
	e.start("release", "--prefix", "shop/", lock.Handle).wantExit(0)
	e.start("release", "--prefix", "other/", lock.Handle).wantExit(77, "no longer holds shop/L:")

	must(t, json.Unmarshal([]byte(e.start("acquire", "--json", "--prefix", "shop/", "L").wantExit(0)), &lock))
	e.start("release", lock.Handle).wantExit(0)
	e.start("show", "--exit-code", "shop/L").wantExit(0)
}
