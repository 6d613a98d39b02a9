package server

import (
	"context"
	"strconv"
	"time"

	"github.com/danielgtaylor/huma/v2/sse"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/driver"
)

type recordBody struct {
	Name    string      `json:"name"`
	Holders []partyBody `json:"holders" nullable:"false"`
	Waiters []partyBody `json:"waiters" nullable:"false" doc:"In order, if the store has a queue"`
}

type partyBody struct {
	Label string `json:"label"`
	Owner string `json:"owner,omitempty" doc:"For /v1/break. Only those who may use that see it"`
	Limit int    `json:"limit" doc:"How many may hold the name together, -1 for any number"`
	Token string `json:"token,omitempty"`
	Age   int64  `json:"age_ms" doc:"Since it asked for the name"`
	Left  int64  `json:"left_ms,omitempty" doc:"Until the store ends the hold, if it is not renewed"`
	TTL   int64  `json:"ttl_ms,omitempty"`
}

func newRecord(r *holdfast.LockInfo) recordBody {
	return recordBody{r.Name, newParties(r.Holders), newParties(r.Waiters)}
}

func newParties(from []holdfast.Contender) []partyBody {
	list := make([]partyBody, len(from))
	for i, p := range from {
		list[i] = partyBody{
			Label: p.Label, Owner: p.Owner, Limit: p.Limit,
			Age: p.Age.Milliseconds(), Left: p.ExpiresIn.Milliseconds(), TTL: p.TTL.Milliseconds(),
		}
		if p.Token != 0 {
			list[i].Token = strconv.FormatUint(p.Token, 10)
		}
	}
	return list
}

type locksInput struct {
	Prefix string `query:"prefix" doc:"Only names that begin with it"`
	Limit  int    `query:"limit" minimum:"1" maximum:"1000000" default:"1000" doc:"The most names to give"`
}

type locksOutput struct {
	Body struct {
		Locks []recordBody `json:"locks" nullable:"false"`
		More  bool         `json:"more" doc:"There are more names"`
	}
}

func (s *Server) getLocks(ctx context.Context, in *locksInput) (*locksOutput, error) {
	out := &locksOutput{}
	out.Body.Locks = []recordBody{}
	for r, err := range s.list(ctx, caller(ctx), in.Prefix) {
		if err != nil {
			return nil, err
		}
		if out.Body.More = len(out.Body.Locks) == in.Limit; out.Body.More {
			break
		}
		out.Body.Locks = append(out.Body.Locks, newRecord(&r))
	}
	return out, nil
}

type lockInput struct {
	Name string `query:"name" required:"true" minLength:"1"`
}

func (s *Server) getLock(ctx context.Context, in *lockInput) (*struct{ Body recordBody }, error) {
	r, err := s.look(ctx, caller(ctx), in.Name)
	if err != nil {
		return nil, err
	}
	return &struct{ Body recordBody }{newRecord(&r)}, nil
}

type storeOutput struct {
	Body struct {
		Name       string       `json:"name" doc:"Such as etcd"`
		Class      driver.Class `json:"class" doc:"How strong the exclusion is, from A to D"`
		TTL        int64        `json:"ttl_ms" doc:"The longest time for which a lock lasts without a renewal"`
		Shared     bool         `json:"shared"`
		Semaphores bool         `json:"semaphores"`
		Queue      bool         `json:"queue" doc:"Waiters are served in order"`
		Tokens     bool         `json:"tokens" doc:"There are fencing tokens"`
		List       bool         `json:"list"`
		Break      bool         `json:"break"`
		Warnings   []string     `json:"warnings,omitempty" doc:"What is unsafe, a sentence each"`
	}
}

func (s *Server) getStore(context.Context, *struct{}) (*storeOutput, error) {
	info, out := s.store.Info(), &storeOutput{}
	b := &out.Body
	b.Name, b.Class, b.TTL, b.Warnings = info.Name, info.Class, s.locks.TTL().Milliseconds(), info.Warnings
	b.Shared, b.Semaphores, b.Queue, b.Tokens = info.Shared, info.Semaphores, info.Fair, info.Fencing
	b.List, b.Break = info.List, info.Break
	if !info.Detach || info.Name == "memory" {
		b.Class = driver.ClassD
		b.Warnings = append(b.Warnings, "The locks end with this server, though their holders trust them for longer")
	}
	return out, nil
}

func (s *Server) getHealth(ctx context.Context, _ *struct{}) (*struct{}, error) {
	if !s.store.Info().List {
		return nil, nil
	}
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	_, err := s.locks.Inspect(ctx, "healthz")
	return nil, err
}

type eventsInput struct {
	Last uint64 `header:"Last-Event-ID" doc:"Begin after this event. By default, with what happens from now on"`
}

type eventBody struct {
	Type  holdfast.EventType `json:"type" doc:"acquired, failed, released, lost, broken, unavailable or available"`
	Time  time.Time          `json:"time"`
	Name  string             `json:"name,omitempty"`
	Label string             `json:"label,omitempty" doc:"Who; with broken, who freed it"`
	Token string             `json:"token,omitempty"`
	Took  int64              `json:"took_ms,omitempty" doc:"How long it was waited for or held"`
	Error string             `json:"error,omitempty"`
}

func (s *Server) getEvents(ctx context.Context, in *eventsInput, send sse.Sender) {
	last := in.Last
	if last == 0 {
		last = s.events.latest()
	}
	beat := time.NewTicker(15 * time.Second) // finds callers that have gone, and keeps proxies patient
	defer beat.Stop()
	for {
		list, more := s.events.after(last)
		for _, e := range list {
			last = e.ID
			if (e.Name == "" || s.allow(caller(ctx), see, e.Name) == nil) &&
				send(sse.Message{IDString: strconv.FormatUint(last, 10), Data: newEvent(&e)}) != nil {
				return
			}
		}
		select {
		case <-more:
		case <-beat.C:
			if send.Comment("") != nil {
				return
			}
		case <-ctx.Done():
			return
		case <-s.ctx.Done():
			return
		}
	}
}

func newEvent(e *event) *eventBody {
	b := &eventBody{Type: e.Type, Time: e.Time, Name: e.Name, Label: e.Label, Took: e.Duration.Milliseconds()}
	if e.Token != 0 {
		b.Token = strconv.FormatUint(e.Token, 10)
	}
	if e.Err != nil {
		b.Error = e.Err.Error()
	}
	return b
}
