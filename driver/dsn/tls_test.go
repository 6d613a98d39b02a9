package dsn

import (
	"crypto/tls"
	"encoding/pem"
	"errors"
	"io"
	"log"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"testing"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/netcall"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver/certtest"
)

func TestTLSModes(t *testing.T) {
	server := httptest.NewUnstartedServer(nil)
	server.Config.ErrorLog = log.New(io.Discard, "", 0)
	server.StartTLS()
	defer server.Close()
	ca := filepath.Join(t.TempDir(), "ca.pem")
	block := &pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}
	if err := os.WriteFile(ca, pem.EncodeToMemory(block), 0o600); err != nil {
		t.Fatal(err)
	}
	withByteOrderMark := writeFile(t, "\ufeff"+string(pem.EncodeToMemory(block)))
	for _, tt := range []struct {
		query, serverName string
		connects          bool
	}{
		{"", "example.com", false},
		{"ca=" + ca, "example.com", true},
		{"ca=" + withByteOrderMark, "example.com", true},
		{"ca=" + ca, "other.test", false},
		{"tls=verify-ca&ca=" + ca, "other.test", true},
		{"tls=verify-ca", "example.com", false},
		{"tls=skip-verify", "other.test", true},
	} {
		u := Parse("rediss://host?"+tt.query, "6379", "redis")
		config := u.TLS()
		if err := u.Err(); err != nil {
			t.Fatal(err)
		}
		config.ServerName = tt.serverName
		conn, err := tls.Dial("tcp", server.Listener.Addr().String(), config)
		if err == nil {
			conn.Close()
		} else if !regexp.MustCompile("ca-certificates.*ca=FILE.*tls=verify-ca").MatchString(ExplainTLS(err).Error()) {
			t.Errorf("%+v: error %q does not name the remedy", tt, ExplainTLS(err))
		}
		if (err == nil) != tt.connects {
			t.Errorf("%+v: Dial returned %v", tt, err)
		}
	}
}

func TestUnreadableKeyIsDenial(t *testing.T) {
	ca, err := certtest.New(t.TempDir(), "client")
	if err != nil {
		t.Fatal(err)
	}
	files := url.Values{"cert": {ca.File("client.crt")}, "key": {ca.File("client.key")}}
	config := Parse("rediss://host?"+files.Encode(), "6379", "redis").TLS()
	if err := os.Remove(ca.File("client.key")); err != nil {
		t.Fatal(err)
	}
	_, err = config.GetClientCertificate(nil)
	textOnly := errors.New(err.Error()) // as gRPC passes it on
	if err := netcall.Classify(textOnly); !errors.Is(err, driver.ErrDenied) {
		t.Errorf("Classify = %v, want a denial", err)
	}
}
