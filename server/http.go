package server

import (
	"context"
	"encoding/json"
	"errors"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"

	"github.com/danielgtaylor/huma/v2"
	"github.com/danielgtaylor/huma/v2/adapters/humago"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/driver"
)

// Handler serves the HTTP API. /healthz and /openapi.json are for everybody.
func (s *Server) Handler() http.Handler {
	mux := http.NewServeMux()
	config := huma.DefaultConfig("Holdfast", "1")
	config.Info.Description = "Distributed locks over HTTP. All times are in milliseconds."
	config.DocsPath, config.SchemasPath, config.CreateHooks = "", "", nil
	config.Formats = map[string]huma.Format{ // what curl -d sends is JSON too
		"application/json": huma.DefaultJSONFormat, "application/x-www-form-urlencoded": huma.DefaultJSONFormat,
		"json": huma.DefaultJSONFormat,
	}
	config.Components.SecuritySchemes = map[string]*huma.SecurityScheme{"token": {Type: "http", Scheme: "bearer"}}
	config.Security = []map[string][]string{{"token": {}}, {}}
	s.routes(humago.New(mux, config))
	if s.o.Metrics != nil {
		mux.Handle("GET /metrics", s.o.Metrics)
	}
	mux.HandleFunc("/", func(w http.ResponseWriter, r *http.Request) {
		refuse(w, http.StatusNotFound, r.Method+" "+r.URL.Path+" does not exist: see /openapi.json")
	})
	return s.console(s.guard(mux))
}

type identityKey struct{}

// caller is who sent a request that guard let through.
func caller(ctx context.Context) *Identity {
	who, _ := ctx.Value(identityKey{}).(*Identity)
	return who
}

// guard finds out who calls. It refuses strangers, and pages of other sites in the browser of somebody who may call.
func (s *Server) guard(next http.Handler) http.Handler {
	var sites http.CrossOriginProtection
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if err := sites.Check(r); err != nil {
			refuse(w, http.StatusForbidden, "a page of another site may not do this")
			return
		}
		secret, found := strings.CutPrefix(r.Header.Get("Authorization"), "Bearer ")
		if !found {
			_, secret, _ = r.BasicAuth()
		}
		called, _ := r.Context().Value(http.LocalAddrContextKey).(net.Addr)
		who, err := s.identify(secret, called)
		switch open := r.URL.Path == "/healthz" || r.URL.Path == "/openapi.json"; {
		case open:
		case err != nil:
			w.Header().Set("WWW-Authenticate", `Basic realm="Holdfast, the token as password"`)
			refuse(w, http.StatusUnauthorized, err.Error())
			return
		case secret == "" && !s.known(r.Host): // a name that a stranger's page has made to mean this address
			refuse(w, http.StatusForbidden, "call the server as localhost or by its address, not as "+r.Host)
			return
		}
		next.ServeHTTP(w, r.WithContext(context.WithValue(r.Context(), identityKey{}, who)))
	})
}

// known tells whether a Host header means this server, and cannot be the name of another site.
func (s *Server) known(host string) bool {
	if name, _, err := net.SplitHostPort(host); err == nil {
		host = name
	}
	_, err := netip.ParseAddr(strings.Trim(host, "[]"))
	return err == nil || host == "" || host == "localhost" || strings.HasSuffix(host, ".localhost") ||
		slices.Contains(s.o.Hosts, host)
}

// problem is the answer to a request that failed, as application/problem+json.
type problem struct {
	huma.ErrorModel
	Holder string `json:"holder,omitempty" doc:"Who holds the lock, with status 423, if the store tells"`
}

func refuse(w http.ResponseWriter, status int, detail string) {
	w.Header().Set("Content-Type", "application/problem+json")
	w.WriteHeader(status)
	_ = json.NewEncoder(w).Encode(huma.ErrorModel{Status: status, Title: http.StatusText(status), Detail: detail})
}

// statuses has the HTTP statuses of errors. The first that matches counts.
var statuses = []struct {
	err    error
	status int
}{
	{errForbidden, http.StatusForbidden},
	{errTooMany, http.StatusTooManyRequests},
	{holdfast.ErrLost, http.StatusGone},
	{holdfast.ErrHeld, http.StatusLocked},
	{holdfast.ErrInvalid, http.StatusUnprocessableEntity},
	{holdfast.ErrUnsupported, http.StatusNotImplemented},
	{holdfast.ErrUnavailable, http.StatusServiceUnavailable},
	{holdfast.ErrClosed, http.StatusServiceUnavailable},
	{context.Canceled, http.StatusServiceUnavailable}, // the caller has gone
}

func statusOf(err error) int {
	if err == nil {
		return http.StatusOK
	}
	for _, s := range statuses {
		if errors.Is(err, s.err) {
			return s.status
		}
	}
	return http.StatusInternalServerError
}

// failed makes the answer to a request that failed.
func failed(err error) error {
	if err == nil {
		return nil
	}
	status := statusOf(err)
	p := &problem{ErrorModel: huma.ErrorModel{Status: status, Title: http.StatusText(status), Detail: err.Error()}}
	if holder, ok := errors.AsType[driver.HeldError](err); ok && status == http.StatusLocked {
		p.Holder = string(holder)
	}
	return p
}
