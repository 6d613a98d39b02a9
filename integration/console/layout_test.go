//go:build integration

package console_test

import (
	"fmt"
	"testing"
)

// A class that Basecoat also defines can lay out the parts of a sentence as boxes of their own.
func TestEmptyPagesReadAsSentences(t *testing.T) {
	d := startDaemon(t)
	b := open(t, d.url, 1280, 800)
	b.signIn(d.viewerToken)
	for path, text := range map[string]string{
		"/":     "No locks are held. Set HOLDFAST_ACCESS_TOKEN to an access token with the role user or admin",
		"/jobs": "runJob, the Go package jobs, ",
		"/once": "No idempotency keys", "/log": "No records found.",
	} {
		b.visit(path)
		b.awaitText(text) // innerText has a line break between boxes
	}
}

func TestAlertsLeaveRoomForLocksOnPhone(t *testing.T) {
	const height = 740
	d := startDaemon(t, "--long-wait", "1s")
	holder, waiter := d.worker(t, "wh-2/stock-sync[2213]"), d.worker(t, "web-1/checkout[841]")
	for i := range 7 {
		name := fmt.Sprint("stock/sku-", i)
		acquire(t, holder, name)
		enqueue(t, waiter, name)
	}
	recordJobs(t, holder)
	b := open(t, d.url, 360, height)
	b.signIn(d.viewerToken)
	b.awaitText("7 locks and 3 jobs need attention")
	if b.eval(`document.querySelector("#status").innerText.includes("stock/")`) == "true" {
		t.Error("the alerts repeat the table")
	}
	b.awaitText("and 2 more")
	const thirdRow = `document.querySelectorAll("#list tbody tr")[2].getBoundingClientRect().bottom`
	if b.eval(fmt.Sprint(thirdRow, " < ", height)) != "true" {
		t.Errorf("the third lock ends at %s px, below the first screen", b.eval(thirdRow))
	}
}
