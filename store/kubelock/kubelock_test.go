package kubelock

import (
	"crypto/tls"
	"errors"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"k8s.io/client-go/rest"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver/certtest"
)

func TestInvalidURL(t *testing.T) {
	t.Setenv("KUBECONFIG", os.DevNull)
	t.Setenv("KUBERNETES_SERVICE_HOST", "")
	for url, want := range map[string]string{
		"kubernetes://":                    "found no kubeconfig and no service account",
		"kubernetes://shop":                "?namespace=",
		"kubernetes:///":                   "?namespace=",
		"kubernetes:///shop":               "?namespace=",
		"kubernetes://?namspace=shop":      "namspace",
		"kubernetes://?kubeconfig=missing": "missing",
		"etcd://":                          "must begin with kubernetes://",
	} {
		if _, err := OpenStore(t.Context(), url); !errors.Is(err, driver.ErrInvalid) || !strings.Contains(err.Error(), want) {
			t.Errorf("OpenStore(%q) = %v, want ErrInvalid containing %q", url, err, want)
		}
	}
}

func TestKubeconfigWithoutCurrentContext(t *testing.T) {
	const config = `{"apiVersion": "v1", "kind": "Config", "contexts": [{"name": "shop", "context": {"cluster": "c"}}],
		"clusters": [{"name": "c", "cluster": {"server": "https://127.0.0.1:1"}}]}`
	file := filepath.Join(t.TempDir(), "config")
	storetest.Must(t, os.WriteFile(file, []byte(config), 0o600))
	t.Setenv("KUBECONFIG", file)
	t.Setenv("KUBERNETES_SERVICE_HOST", "")
	_, err := OpenStore(t.Context(), "kubernetes://")
	storetest.WantErrorText(t, err, driver.ErrInvalid, "no current context")
}

// The files of a client certificate are read again for a new connection.
func TestUnreadableKeyIsDenial(t *testing.T) {
	server := httptest.NewUnstartedServer(http.NotFoundHandler())
	server.TLS = &tls.Config{ClientAuth: tls.RequestClientCert}
	server.Config.ErrorLog = log.New(io.Discard, "", 0)
	server.StartTLS()
	defer server.Close()
	ca, err := certtest.New(t.TempDir(), "client")
	storetest.Must(t, err)
	a, err := newAPI(&rest.Config{
		Host:     server.URL,
		Insecure: true, CertFile: ca.File("client.crt"), KeyFile: ca.File("client.key"),
	}, "default", time.Now)
	storetest.Must(t, err)
	defer a.link.close()

	storetest.Must(t, os.Remove(ca.File("client.key")))
	storetest.WaitFor(t, "a denial", func() bool { // client-go caches the files for a second
		a.link.close()
		return errors.Is(a.do(t.Context(), &request{verb: "list"}, nil), driver.ErrDenied)
	})
}

func TestLeaseName(t *testing.T) {
	for lock, want := range map[string]string{
		"leader/Billing_v2":      "holdfast-leader-billing-v2-",
		"%~-":                    "holdfast-",
		strings.Repeat("x", 999): "holdfast-" + strings.Repeat("x", 39) + "-",
	} {
		if got := leaseName(lock); got != want+hash(lock) {
			t.Errorf("leaseName(%q) = %q, want %q and the hash", lock, got, want)
		}
	}
}
