package console

import (
	"context"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/internal/audit"
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
	"github.com/holdfast-go/holdfast/once"
	"github.com/holdfast-go/holdfast/server/internal/auth"
)

// runKey completes a run of an idempotency key, on a client that bypasses the daemon.
func (f *fixture) runKey(label, prefix, key string) {
	runner := &once.Runner{Locks: storetest.NewClient(f, f.store, &holdfast.Options{Label: label, Prefix: prefix})}
	_, err := once.Do(f.Context(), runner, key, func(context.Context) (int, error) { return 1, nil })
	f.must(err)
	advance(2 * time.Second)
}

func TestTenantSeesThePurgesThatCoverIt(t *testing.T) {
	run(t, func(f *fixture) {
		for _, prefix := range []string{"bank/", ""} {
			f.runKey("web1/pay", "orders/", "a")
			f.runKey("web1/pay", "bank/", "a")
			_, err := f.svc.Purge(f.Context(), auth.Local, prefix)
			f.must(err)
		}
		f.signIn(admin)
		f.get("log").want(200, "purged 2 results (all names)", "purged 1 result with this prefix bank/")
		f.signIn(viewer)
		f.get("log").want(200, "1 record", "purged all of your results (all names)").without("bank/")
		records, err := f.svc.AuditLog(&auth.Caller{Identity: viewer})
		if err != nil || len(records) != 1 || records[0].Deleted != 0 {
			t.Errorf("AuditLog = %+v, %v; want one record without a count", records, err)
		}
	}, admin, viewer)
}

func TestKeyIsFoundUnderEitherName(t *testing.T) {
	run(t, func(f *fixture) {
		f.runKey("web1/pay", "other/", "pay/0317")
		f.svc.AuditForget(f.Context(), auth.Local, "other/once/pay/0317", true, nil)
		for _, query := range []string{"other/pay/0317", "Other/once/pay/0317"} {
			f.get("log?q="+query).want(200, "deleted the result")
			f.get("once?q="+query).want(200, "other/pay/0317 done")
		}
		f.get("log?q=other/pay/0318").want(200, "No records found.")
	})
}

func TestEveryListSearchesByHost(t *testing.T) {
	run(t, func(f *fixture) {
		for _, host := range []string{"web1", "web10"} {
			f.startJob(host+"/cron[1]", "of-"+host+".", time.Hour)
			f.runKey(host+"/pay[1]", "", "of-"+host+".")
		}
		for _, page := range []string{"", "jobs", "once"} {
			f.get(page+"?q=host:WEB1").want(200, "of-web1.").without("of-web10.")
		}
	})
}

func TestAuditLogIsSearchedByHostOfCommand(t *testing.T) {
	run(t, func(f *fixture) {
		results, err := f.svc.Results(f.Context())
		f.must(err)
		for _, host := range []string{"Web1", "web10"} {
			record := &audit.Record{Time: time.Now(), Name: "of-" + host + ".", Caller: "root@" + host, Direct: true}
			f.must(audit.Write(f.Context(), results, record))
		}
		f.get("log?q=host:web1").want(200, "of-Web1.").without("of-web10.")
	})
}

func TestNearMissesLeadToThePage(t *testing.T) {
	run(t, func(f *fixture) {
		f.get("jobs/?show=hung").want(303).wantHeader("Location", "../jobs?show=hung")
		f.get("lock?name=").want(303).wantHeader("Location", "./")
		f.get("?q=ord").want(200, "No active locks match").wantLink("./log?q=ord")
	})
}
