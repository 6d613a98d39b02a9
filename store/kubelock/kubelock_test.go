package kubelock

import (
	"errors"
	"os"
	"strings"
	"testing"

	"github.com/holdfast-go/holdfast/driver"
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
