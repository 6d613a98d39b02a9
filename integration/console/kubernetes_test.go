//go:build integration

package console_test

import (
	"testing"

	cdp "github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver/kubetest"
	"github.com/holdfast-go/holdfast/store/kubelock"
)

func TestKubernetes(t *testing.T) {
	cluster, err := kubetest.Start()
	storetest.Must(t, err)
	t.Cleanup(cluster.Close)
	worker := func(label string) *holdfast.Client {
		locks, err := kubelock.Open(t.Context(), cluster.URL(), &holdfast.Options{Label: label})
		storetest.Must(t, err)
		t.Cleanup(func() { _ = locks.Close() })
		return locks
	}
	acquire(t, worker("ci-1/deploy[7]"), "deploy/shop")
	enqueue(t, worker("ci-2/deploy[8]"), "deploy/shop")

	d := startDaemon(t, "--store", cluster.URL())
	b := open(t, d.url, 1280, 1000)
	b.signIn(d.adminToken)
	b.awaitText("deploy/shop")
	b.visit("/overview")
	b.awaitText("Kubernetes")
	b.visit("/lock?name=deploy/shop")
	b.awaitText("1 client waiting for")
	b.do(cdp.Focus(".break summary"), cdp.KeyEvent(kb.Enter))
	b.await(`document.activeElement.name == "typed"`)
	b.do(cdp.KeyEvent("deploy/shop\tstuck\r"))
	b.awaitText("Held by ci-2/deploy for")
}
