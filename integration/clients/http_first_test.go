//go:build integration

package clients_test

import (
	"fmt"
	"io"
	"net/http"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/holdfast-go/holdfast/internal/fixtures/testserver"
)

var onExpress = []string{"Express", "NestJS"}

// firstResponses are the ways to respond that an adapter must not change. The guide lists those that it does change,
// which are the cases FailedCommit and BrokenStream. Package once has more cases for Go.
var firstResponses = []struct {
	name   string
	result string   // of the service "work"; see http_app_test.go
	only   []string // the frameworks that have the feature, if not all
}{
	{name: "BinaryBodyAndCookies", result: "respond 201 paid"},
	{name: "LargeBody", result: "respond 201 " + strings.Repeat("x", 1<<20)},
	{name: "JSON", result: "json 201 -"},
	{name: "NoContent", result: "empty 204 -"},
	{name: "Redirect", result: "redirect 303 -"},
	{name: "Stream", result: "stream 200 paid"},
	{name: "File", result: "file 200 -"},
	{name: "UnusualHeaders", result: "unusual-headers 201 paid"},
	{name: "Refusal", result: "respond 402 declined"},
	{name: "ThrownRefusal", result: "throw 404 -"},
	{name: "RateLimit", result: "respond 429 later"},
	{name: "ServerError", result: "respond 502 down"},
	{name: "Exception", result: ""},
	{name: "ErrorAfterResponse", result: "fail-later 201 paid", only: append(onExpress, "FastAPI", "Fastify")},
	{name: "SecondResponse", result: "respond-twice 201 paid", only: onExpress},
	{name: "EndlessWorkAfterResponse", result: "keep-working 202 accepted", only: onExpress},
	{name: "ErrorInNextMiddleware", result: "fail-next 201 paid", only: []string{"Express"}},
	{name: "HeaderHook", result: "hook 201 paid", only: onExpress},
	{name: "Trailer", result: "trailer 200 paid", only: append(onExpress, "Fastify")},
}

// firstResponse runs the same handler with and without the adapter.
func (p *purchase) firstResponse() {
	for _, c := range firstResponses {
		if c.only != nil && !slices.Contains(c.only, p.framework) {
			continue
		}
		p.Run(c.name, func(t *testing.T) {
			p := *p
			p.T = t
			p.newKey()
			want := p.observe("/plain", c.result)
			got := p.observe("/default", c.result)
			if !reflect.DeepEqual(got, want) {
				t.Fatalf("with the adapter:\n%s\nwithout it:\n%s", got, want)
			}
			if c.result != "" && !strings.HasPrefix(got.status, strings.Fields(c.result)[1]) {
				t.Fatalf("the handler did not do as it was told:\n%s", got)
			}
			if got.code < http.StatusMultipleChoices && c.name != "LargeBody" { // largeBody checks that replay
				p.wantReplay(1, got.code, "")
			}
		})
	}
}

// An observation is what a request has caused.
type observation struct {
	code            int
	status, body    string
	header, trailer http.Header
	effects         int
}

func (o observation) String() string {
	return fmt.Sprintf("%s %q %.200q, trailer %q, %d effects", o.status, o.header, o.body, o.trailer, o.effects)
}

// observe sends the request to a path, and gives its work the result. It does not follow redirects.
func (p *purchase) observe(path, result string) observation {
	p.Helper()
	url := "http://" + p.app.processes[0].Addr() + path
	request, err := http.NewRequestWithContext(p.Context(), http.MethodPost, url, strings.NewReader(p.body))
	must(p.T, err)
	request.Header = p.header.Clone()
	request.Close = true
	client := http.Client{
		Timeout:       testserver.WaitTimeout,
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}

	earlier := len(p.app.callsOf("work"))
	var seen observation
	done := make(chan error, 1)
	go func() {
		response, err := client.Do(request)
		if err != nil {
			done <- err
			return
		}
		defer response.Body.Close()
		body, err := io.ReadAll(response.Body)
		seen = observation{
			code: response.StatusCode, status: response.Status, body: string(body),
			header: response.Header, trailer: response.Trailer,
		}
		done <- err
	}()
	p.app.awaitCall(p.T, "work", earlier+1).result <- result
	must(p.T, <-done)

	seen.effects = len(p.app.callsOf("work")) - earlier
	seen.header.Del("Date")
	seen.header.Del("Content-Length") // a stream that was buffered may have one
	return seen
}
