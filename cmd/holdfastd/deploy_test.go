//go:build integration

package main

import (
	"bufio"
	"crypto/tls"
	"html"
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"os/exec"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast/driver/drivertest"
	"github.com/holdfast-go/holdfast/internal/testserver"
	"github.com/holdfast-go/holdfast/store/daemonlock"
)

func TestAlertRules(t *testing.T) {
	t.Parallel()
	output, err := exec.Command("promtool", "test", "rules", "../../deploy/alerts_test.yml").CombinedOutput()
	if err != nil {
		t.Fatalf("promtool: %v: %s", err, output)
	}
}

// A proxy runs a configuration from the deploy directory, with only its addresses and paths changed.
type proxy struct {
	*testserver.Server

	client *http.Client // keeps cookies
}

func startProxy(t *testing.T, configFile string, daemons [3]*process, command func(dir string) *exec.Cmd) *proxy {
	t.Helper()
	jar, _ := cookiejar.New(nil)
	p := &proxy{Server: newServer(t), client: &http.Client{
		Jar: jar, Timeout: testserver.WaitTimeout,
		Transport: &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}},
	}}
	certs := newCertificates(t)
	for _, name := range []string{"/holdfast.pem", "/holdfast.crt", "/holdfast.key"} {
		writeFile(t, p.Dir+name, readFile(t, certs+"/tls.crt")+readFile(t, certs+"/tls.key"))
	}
	p.Command = func() *exec.Cmd {
		localize := strings.NewReplacer(
			"bind :443", "bind "+p.Addr(), "listen 443", "listen "+p.Addr(), "/etc/haproxy", p.Dir, "/etc/nginx", p.Dir,
			"10.0.0.1:4653", daemons[0].Addr(), "10.0.0.2:4653", daemons[1].Addr(), "10.0.0.3:4653", daemons[2].Addr())
		writeFile(t, p.Dir+"/"+configFile, localize.Replace(readFile(t, "../../deploy/"+configFile)))
		return command(p.Dir)
	}
	p.Ready = func() bool {
		status, _ := readResponse(p.client.Get("https://" + p.Addr() + "/livez"))
		return status != 0 && status != http.StatusServiceUnavailable
	}
	must(t, p.Start())
	return p
}

func TestConformanceThroughHAProxy(t *testing.T) {
	a, b, c := startCluster(t)
	p := startProxy(t, "haproxy.cfg", [3]*process{a, b, c}, func(dir string) *exec.Cmd {
		return exec.Command("haproxy", "-db", "-n", "4000", "-f", dir+"/haproxy.cfg")
	})
	drivertest.Run(t, drivertest.Server{
		URL: "holdfasts://" + p.Addr() + "?ca=" + p.Dir + "/holdfast.crt", Pause: p.Pause,
		TTL: 6 * time.Second, // leaves time to retry a renewal that times out on a busy machine
		Restart: func() {
			a.Kill()
			b.Kill()
			c.Kill()
			startAll(t, a, b, c)
			must(t, p.Restart())
		},
	})
}

const nginxMainConfig = `daemon off; master_process off; pid nginx.pid; error_log stderr; events {}
http { access_log off; client_body_temp_path body; proxy_temp_path proxy; include nginx.conf; }`

func TestBehindNginx(t *testing.T) {
	t.Parallel()
	tokens := t.TempDir() + "/tokens"
	secret := writeToken(t, tokens)
	a, b, c := startCluster(t, "--tokens", tokens)
	p := startProxy(t, "nginx.conf", [3]*process{a, b, c}, func(dir string) *exec.Cmd {
		writeFile(t, dir+"/main.conf", nginxMainConfig)
		return exec.Command("nginx", "-e", "stderr", "-p", dir, "-c", dir+"/main.conf")
	})
	address := ":" + secret + "@" + p.Addr() + "/locks"

	t.Run("console", func(t *testing.T) {
		checkConsole(t, p, secret)
		waitFor(t, "the overview to list the members", func() bool {
			_, page := readResponse(p.client.Get("https://" + p.Addr() + "/locks/overview"))
			return strings.Contains(page, b.args[1]) // the value of --self
		})
	})
	t.Run("events", func(t *testing.T) {
		response, err := p.client.Get("https://" + address + "/v1/events")
		must(t, err)
		defer response.Body.Close()
		for _, d := range []*process{a, b, c} { // any of them may be serving the stream
			readResponse(httpClient.Post("http://:"+secret+"@"+d.Addr()+"/v1/acquire", "application/json",
				strings.NewReader(`{"name":"streamed"}`)))
		}
		for lines := bufio.NewScanner(response.Body); !strings.Contains(lines.Text(), "streamed"); {
			if !lines.Scan() {
				t.Fatalf("the stream ended without the event: %v", lines.Err())
			}
		}
	})
	t.Run("API", func(t *testing.T) {
		wantAccess(t, "holdfasts://"+p.Addr()+"/locks?tls=skip-verify", false)
		locks, err := daemonlock.Open(t.Context(), "holdfasts://"+address+"?tls=skip-verify", nil)
		must(t, err)
		defer locks.Close()
		a.stop()
		for range 3 {
			lease, err := locks.Acquire(t.Context(), "a")
			must(t, err)
			must(t, lease.Release())
		}
	})
}

// checkConsole signs in and follows every link on the overview page. Consecutive requests reach different daemons.
func checkConsole(t *testing.T, p *proxy, secret string) {
	response, err := p.client.Get("https://" + p.Addr() + "/locks/overview")
	must(t, err)
	response.Body.Close()
	signIn := response.Request.URL
	request, err := http.NewRequest(http.MethodPost, signIn.String(), strings.NewReader("token="+url.QueryEscape(secret)))
	must(t, err)
	request.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	request.Header.Set("Origin", "https://"+p.Addr())
	status, page := readResponse(p.client.Do(request))
	if status != http.StatusOK || !strings.Contains(page, "signout") {
		t.Fatalf("POST %s: status %d: %.500s", signIn, status, page)
	}
	for _, match := range regexp.MustCompile(`(?:href|src)="([^"#:]+)"`).FindAllStringSubmatch(page, -1) {
		link, err := signIn.Parse(html.UnescapeString(match[1]))
		must(t, err)
		response, err := p.client.Get(link.String())
		if status, _ := readResponse(response, err); status != http.StatusOK || response.Request.URL.Path == signIn.Path {
			t.Errorf("GET %s: status %d, or redirected to the sign-in page", link, status)
		}
	}
	if cookies := p.client.Jar.Cookies(&url.URL{Scheme: "https", Host: p.Addr(), Path: "/other/"}); len(cookies) > 0 {
		t.Errorf("other applications on the host receive %v", cookies)
	}
}
