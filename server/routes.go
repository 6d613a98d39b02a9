package server

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"net/http"
	"reflect"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"time"
	"unicode"

	"github.com/danielgtaylor/huma/v2"
	"github.com/danielgtaylor/huma/v2/sse"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/handle"
)

// maxBody is the size in bytes of the largest request, with a name of 1,024 bytes that JSON escapes.
const maxBody = 16 << 10

func (s *Server) routes(api huma.API) {
	add(api, http.MethodPost, "/v1/acquire", "Take a lock, and wait for it", s.postAcquire)
	add(api, http.MethodPost, "/v1/renew", "Keep a lock", s.postRenew)
	add(api, http.MethodPost, "/v1/renew-many", "Keep up to 1,000 locks", s.postRenewMany)
	add(api, http.MethodPost, "/v1/release", "Give a lock back", s.postRelease)
	add(api, http.MethodPost, "/v1/break", "Free the lock of somebody else", s.postBreak)
	add(api, http.MethodGet, "/v1/locks", "List who holds and waits", s.getLocks)
	add(api, http.MethodGet, "/v1/lock", "Look at one lock", s.getLock)
	add(api, http.MethodGet, "/v1/store", "What the store promises", s.getStore)
	add(api, http.MethodGet, "/healthz", "Whether the store answers", s.getHealth)
	sse.Register(api, operation(api, http.MethodGet, "/v1/events", "What happens to locks that are taken here"),
		map[string]any{"message": eventBody{}}, s.getEvents)
}

func operation(api huma.API, method, path, summary string) huma.Operation {
	schema := api.OpenAPI().Components.Schemas.Schema(reflect.TypeFor[problem](), true, "Problem")
	id := strings.ToLower(method) + "-" + path[strings.LastIndex(path, "/")+1:]
	size := int64(maxBody)
	if path == "/v1/renew-many" {
		size *= 1000
	}
	return huma.Operation{
		Method: method, Path: path, OperationID: id, Summary: summary, MaxBodyBytes: size,
		Responses: map[string]*huma.Response{"default": {
			Description: "Error", Content: map[string]*huma.MediaType{"application/problem+json": {Schema: schema}},
		}},
	}
}

func add[I, O any](api huma.API, method, path, summary string, f func(context.Context, *I) (*O, error)) {
	huma.Register(api, operation(api, method, path, summary), func(ctx context.Context, in *I) (*O, error) {
		out, err := f(ctx, in)
		return out, failed(err)
	})
}

// The texts of doc are those of openapi.json. docs/daemon/running.md says more.
type acquireInput struct {
	Body struct {
		Name    string `json:"name" minLength:"1" maxLength:"1024" doc:"What to lock, such as orders/42"`
		Wait    int64  `json:"wait_ms,omitempty" minimum:"0" maximum:"3600000" doc:"For how long to wait. 0 tries once"`
		TTL     int64  `json:"ttl_ms,omitempty" minimum:"100" doc:"How long it lasts without a renewal"`
		Limit   int    `json:"limit,omitempty" minimum:"-1" doc:"How many may hold it together; -1: any number"`
		Label   string `json:"label,omitempty" maxLength:"256" doc:"Who asks, for people"`
		Request string `json:"request,omitempty" maxLength:"256" doc:"Random. Asked again, it gives the same lock"`
	}
}

type lockBody struct {
	ID     string `json:"id" doc:"To renew and release the lock. Whoever knows it is the holder"`
	Name   string `json:"name"`
	Token  string `json:"token" doc:"The fencing token, a number that grows; 0 if there is none"`
	TTL    int64  `json:"ttl_ms" doc:"Renew the lock before this is over"`
	Waited int64  `json:"waited_ms" doc:"How long the request took, for an exact deadline"`
}

type lockOutput struct{ Body lockBody }

func newLock(l *lease, until, began driver.Instant) *lockOutput {
	now := driver.Now()
	h := *l.hold
	h.Request.TTL = l.keep
	return &lockOutput{lockBody{
		ID: handle.Format(&h, 0), Name: h.Name, Token: strconv.FormatUint(h.Token<<8, 10),
		TTL: until.Sub(now).Milliseconds(), Waited: now.Sub(began).Milliseconds(),
	}}
}

func (s *Server) postAcquire(ctx context.Context, in *acquireInput) (*lockOutput, error) {
	began, who, b := driver.Now(), caller(ctx), &in.Body
	if b.Label == "" {
		b.Label = who.Name
	}
	for what, text := range map[string]string{"name": b.Name, "label": b.Label} {
		if len(text) > 1024 || strings.ContainsFunc(text, unicode.IsControl) {
			return nil, fmt.Errorf("%w %s: it must have at most 1024 bytes and no control characters", holdfast.ErrInvalid, what)
		}
	}
	r := &driver.Request{
		Name: b.Name, Owner: newOwner(who, b.Name, b.Request), Label: b.Label, Limit: b.Limit, Wait: b.Wait > 0,
		TTL: time.Duration(b.TTL) * time.Millisecond,
	}
	if r.TTL == 0 {
		r.TTL = s.locks.TTL()
	}
	l, until, err := s.take(ctx, who, r, time.Duration(b.Wait)*time.Millisecond)
	if err != nil {
		return nil, err
	}
	return newLock(l, until, began), nil
}

var likeOwner = regexp.MustCompile(`^[0-9A-Za-z]{32}$`)

// newOwner gives the owner of a request, which is the request itself if it looks like an owner.
func newOwner(who *Identity, name, request string) string {
	switch {
	case request == "":
		return rand.Text() + rand.Text()[:6]
	case likeOwner.MatchString(request):
		return request
	}
	sum := sha256.Sum256([]byte(who.Name + "\n" + name + "\n" + request))
	return hex.EncodeToString(sum[:16])
}

type leaseInput struct {
	Body struct {
		ID string `json:"id" minLength:"1" doc:"The id of the lock"`
	}
}

func (s *Server) postRenew(ctx context.Context, in *leaseInput) (*lockOutput, error) {
	began := driver.Now()
	h, _, err := handle.Parse(in.Body.ID)
	if err != nil {
		return nil, err
	}
	l, until, err := s.renew(caller(ctx), h)
	if err != nil {
		return nil, err
	}
	return newLock(l, until, began), nil
}

type renewManyInput struct {
	Body struct {
		IDs []string `json:"ids" minItems:"1" maxItems:"1000" nullable:"false"`
	}
}

type renewManyOutput struct {
	Body struct {
		Locks  []renewedBody `json:"locks" nullable:"false" doc:"In the order of the ids"`
		Waited int64         `json:"waited_ms"`
	}
}

type renewedBody struct {
	Status int   `json:"status" doc:"200, or that of the problem with this lock"`
	TTL    int64 `json:"ttl_ms"`
}

func (s *Server) postRenewMany(ctx context.Context, in *renewManyInput) (*renewManyOutput, error) {
	began, out := driver.Now(), &renewManyOutput{}
	out.Body.Locks = make([]renewedBody, len(in.Body.IDs))
	until := make([]driver.Instant, len(in.Body.IDs))
	var wg sync.WaitGroup
	for i, id := range in.Body.IDs {
		wg.Go(func() {
			h, _, err := handle.Parse(id)
			if err == nil {
				_, until[i], err = s.renew(caller(ctx), h)
			}
			out.Body.Locks[i].Status = statusOf(err)
		})
	}
	wg.Wait()
	now := driver.Now()
	for i, at := range until {
		out.Body.Locks[i].TTL = max(0, at.Sub(now).Milliseconds())
	}
	out.Body.Waited = now.Sub(began).Milliseconds()
	return out, nil
}

func (s *Server) postRelease(ctx context.Context, in *leaseInput) (*struct{}, error) {
	h, _, err := handle.Parse(in.Body.ID)
	if err != nil {
		return nil, err
	}
	return nil, s.release(caller(ctx), h)
}

type breakInput struct {
	Body struct {
		Name   string `json:"name" minLength:"1"`
		Owner  string `json:"owner" minLength:"1" doc:"Of the holder or waiter, as /v1/lock tells it"`
		Reason string `json:"reason" minLength:"1" maxLength:"1000" doc:"For the log"`
	}
}

func (s *Server) postBreak(ctx context.Context, in *breakInput) (*struct{}, error) {
	return nil, s.free(ctx, caller(ctx), in.Body.Name, in.Body.Owner, in.Body.Reason)
}
