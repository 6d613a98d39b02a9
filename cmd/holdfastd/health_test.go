package main

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"net"
	"net/http"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast/internal/fixtures/testserver"
	"github.com/holdfast-go/holdfast/server"
)

// writeCertificate fills a directory like "holdfastd certs", but with a certificate that expires at the given time.
func writeCertificate(t *testing.T, expiry time.Time) (dir string) {
	t.Helper()
	public, key, err := ed25519.GenerateKey(nil)
	must(t, err)
	template := &x509.Certificate{NotAfter: expiry, IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)}}
	certDER, err := x509.CreateCertificate(rand.Reader, template, template, public, key)
	must(t, err)
	keyDER, err := x509.MarshalPKCS8PrivateKey(key)
	must(t, err)
	dir = t.TempDir()
	certPEM := string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: certDER}))
	writeFile(t, dir+"/ca.crt", certPEM)
	writeFile(t, dir+"/tls.crt", certPEM)
	writeFile(t, dir+"/tls.key", string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: keyDER})))
	return dir
}

var insecureClient = &http.Client{
	Timeout: testserver.WaitTimeout, Transport: &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}},
}

func TestExpiredCertificateIsReported(t *testing.T) {
	t.Parallel()
	dir := writeCertificate(t, time.Unix(1_000_000_000, 0))
	p := startDaemon(t, "--store", "memory://", "--tls-cert", dir+"/tls.crt", "--tls-key", dir+"/tls.key")
	const warning = "The serving certificate expired at 2001-09-09"
	p.waitForLog(warning)
	for path, want := range map[string]string{
		"/metrics":  `holdfast_certificate_expiry_timestamp_seconds{certificate="serving"} 1e+09`,
		"/v1/store": warning,
		"/":         "This daemon needs attention",
	} {
		waitFor(t, path+" to contain "+want, func() bool {
			_, body := readResponse(insecureClient.Get("https://" + p.Addr() + path))
			return strings.Contains(body, want)
		})
	}
}

func TestExpiredPeerAuthorityIsReported(t *testing.T) {
	t.Parallel()
	dir := writeCertificate(t, time.Now().Add(24*time.Hour))
	writeFile(t, dir+"/ca.crt", readFile(t, dir+"/ca.crt")+readFile(t, writeCertificate(t, time.Unix(1, 0))+"/ca.crt"))
	warnings := strings.Join(newCertificateWatch(func() *tls.Certificate { return nil }, dir).warnings(), "\n")
	for _, want := range []string{"peer certificate expires", "peer_ca certificate expired at 1970"} {
		if !strings.Contains(warnings, want) {
			t.Errorf("warnings = %q, want %q", warnings, want)
		}
	}
}

func TestJSONLog(t *testing.T) {
	t.Parallel()
	p := startDaemon(t, "--log-format", "json")
	p.waitForLog(`"store_id"`)
	p.stop()
	for line := range strings.Lines(readFile(t, p.Log)) {
		fromTestHook := strings.HasPrefix(line, "etcd relay")
		if !fromTestHook && !json.Valid([]byte(line)) {
			t.Errorf("the log contains %q", line)
		}
	}
	wantStartupError(t, `--log-format "xml"`, "--log-format", "xml")
	wantStartupError(t, `--log-level "loud"`, "--log-level", "loud")
}

func TestLogLevel(t *testing.T) {
	t.Parallel()
	p := startDaemon(t, "--store", "memory://", "--log-level", "warn")
	p.waitForLog("WARN")
	if log := readFile(t, p.Log); strings.Contains(log, "INFO") {
		t.Errorf("log = %q, want only warnings", log)
	}
}

// writeTenants writes a token file with a user for each name, and returns its path and their secrets.
func writeTenants(t *testing.T, names ...string) (path string, secrets map[string]string) {
	t.Helper()
	var lines []string
	secrets = map[string]string{}
	for _, name := range names {
		secret, line, err := server.NewAccessToken(name, server.RoleUser, "")
		must(t, err)
		secrets[name] = secret
		lines = append(lines, line)
	}
	path = t.TempDir() + "/tokens"
	writeFile(t, path, strings.Join(lines, "\n"))
	return path, secrets
}

// postAs sends a formatted body with an access token, and returns the status and any lease ID.
func postAs(secret, url, format string, args ...any) (status int, id string) {
	url = strings.Replace(url, "://", "://:"+secret+"@", 1)
	status, body := readResponse(
		insecureClient.Post(url, "application/json", strings.NewReader(fmt.Sprintf(format, args...))))
	var lease struct{ ID string }
	_ = json.Unmarshal([]byte(body), &lease)
	return status, lease.ID
}

func TestInventedLeasesCountAgainstTheirSender(t *testing.T) {
	t.Parallel()
	tokens, secrets := writeTenants(t, "shop", "evil")
	p := startDaemon(t, "--store", "memory://", "--tokens", tokens)
	url := "http://" + p.Addr()
	_, id := postAs(secrets["shop"], url+"/v1/acquire", `{"name":"shop/x"}`)
	postAs(secrets["shop"], url+"/v1/release", `{"id":%q}`, id)
	postAs(secrets["evil"], url+"/v1/release", `{"id":%q}`, id)
	_, metrics := readResponse(httpClient.Get("http://:" + secrets["shop"] + "@" + p.Addr() + "/metrics"))
	if !strings.Contains(metrics, `holdfast_lost_total{tenant="shop"} 0`) ||
		!regexp.MustCompile(`holdfast_lost_total{tenant="evil"} [1-9]`).MatchString(metrics) {
		t.Errorf("losses = %q, want only evil's", regexp.MustCompile(`holdfast_lost_total.*`).FindAllString(metrics, -1))
	}
}

// Prometheus's increase() needs a sample from before the first loss, even on a replica that has granted nothing.
func TestLossesAreExportedFromTheStart(t *testing.T) {
	t.Parallel()
	tokens, secrets := writeTenants(t, "shop", "bank")
	withTokens := startDaemon(t, "--store", "memory://", "--tokens", tokens)
	for tenant, url := range map[string]string{
		"bank":  "http://:" + secrets["shop"] + "@" + withTokens.Addr(),
		"local": "http://" + startDaemon(t, "--store", "memory://").Addr(),
	} {
		_, metrics := readResponse(httpClient.Get(url + "/metrics"))
		if want := `holdfast_lost_total{tenant="` + tenant + `"} 0`; !strings.Contains(metrics, want) {
			t.Errorf("the metrics lack %s", want)
		}
	}
}

func TestDeadlocksAreCounted(t *testing.T) {
	t.Parallel()
	tokens, secrets := writeTenants(t, "shop")
	p := startDaemon(t, "--store", "memory://", "--tokens", tokens)
	url := "http://" + p.Addr() + "/v1/acquire"
	_, reader := postAs(secrets["shop"], url, `{"name":"x","limit":-1,"ttl_ms":600000}`)
	postAs(secrets["shop"], url, `{"name":"x","wait_ms":60000,"holding":[%q]}`, reader)
	_, metrics := readResponse(httpClient.Get("http://:" + secrets["shop"] + "@" + p.Addr() + "/metrics"))
	for _, want := range []string{
		`holdfast_deadlocks_total{tenant="shop"} 1`,
		`holdfast_acquire_request_duration_seconds_count{result="deadlock",tenant="shop"} 1`,
	} {
		if !strings.Contains(metrics, want) {
			t.Errorf("the metrics lack %s", want)
		}
	}
}

func TestEveryAlertHasRunbookEntry(t *testing.T) {
	runbook, err := os.ReadFile("../../docs/daemon/runbook.md")
	must(t, err)
	for _, rule := range strings.Split(readFile(t, "../../deploy/alerts.yml"), "- alert: ")[1:] {
		name, _, _ := strings.Cut(rule, "\n")
		if !strings.Contains(rule, "/docs/daemon/runbook.md#"+strings.ToLower(name)+"\n") {
			t.Errorf("%s does not link to its runbook entry", name)
		}
		if !strings.Contains(string(runbook), "\n## "+name+"\n") {
			t.Errorf("%s has no runbook entry", name)
		}
		if !strings.Contains(readFile(t, "../../deploy/alerts_test.yml"), "alertname: "+name+"\n") {
			t.Errorf("%s has no test", name)
		}
	}
}
