//go:build integration

package console_test

import (
	"testing"

	cdp "github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver/s3test"
	"github.com/holdfast-go/holdfast/store/s3lock"
)

func TestS3(t *testing.T) {
	minio, err := s3test.Start()
	storetest.Must(t, err)
	t.Cleanup(minio.Close)
	worker := func(label string) *holdfast.Client {
		locks, err := s3lock.Open(t.Context(), minio.URL(), &holdfast.Options{Label: label})
		storetest.Must(t, err)
		t.Cleanup(func() { _ = locks.Close() })
		return locks
	}
	acquire(t, worker("ci-1/deploy[7]"), "deploy/shop")
	waiter := worker("ci-2/deploy[8]")
	go func() { _, _ = waiter.Acquire(t.Context(), "deploy/shop") }() // the store does not list waiters

	d := startDaemon(t, "--store", minio.URL())
	b := open(t, d.url, 1280, 1000)
	b.signIn(d.adminToken)
	b.awaitText("deploy/shop")
	b.visit("/overview")
	b.awaitText("S3")
	b.visit("/lock?name=deploy/shop")
	b.awaitText("Held by ci-1/deploy for")
	b.do(cdp.Focus(".break summary"), cdp.KeyEvent(kb.Enter))
	b.await(`document.activeElement.name == "typed"`)
	b.do(cdp.KeyEvent("deploy/shop\tstuck\r"))
	b.awaitText("Held by ci-2/deploy for")
}
