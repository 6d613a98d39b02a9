package once

import (
	"encoding/base64"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"time"
)

// A response is the stored form of an HTTP response.
type response struct {
	Status int         `json:"status"`
	Header http.Header `json:"header"` // only those that the handler changed; nil values are deletions
	Body   []byte      `json:"body"`

	// LateHeader has the changes that followed the status. The server sends those that are trailers.
	LateHeader http.Header `json:"late_header,omitempty"`

	// FlushedAt is the length of the body at the first Flush, if any. The server detects the content type from only
	// that part, and then uses chunked encoding, which trailers need.
	FlushedAt *int `json:"flushed_at,omitempty"`
}

// send writes r in the order in which the handler did. It ignores errors, because the client may have disconnected.
func (r *response) send(w http.ResponseWriter) {
	applyChanges(w.Header(), r.Header)
	w.WriteHeader(r.Status)
	body := r.Body
	if r.FlushedAt != nil {
		_, _ = w.Write(body[:*r.FlushedAt])
		_ = http.NewResponseController(w).Flush()
		body = body[*r.FlushedAt:]
	}
	if len(body) > 0 { // compression middleware takes even an empty write for a body
		_, _ = w.Write(body)
	}
	applyChanges(w.Header(), r.LateHeader)
}

// forReplay returns a copy of r without cookies, which often hold credentials. If the copy would exceed maxSize bytes
// of JSON, it returns a server error instead, which no client mistakes for the original.
func (r *response) forReplay(maxSize int) response {
	replay := response{
		Status: r.Status, Header: withoutCookies(r.Header), LateHeader: withoutCookies(r.LateHeader),
		FlushedAt: r.FlushedAt,
	}
	envelope, _ := json.Marshal(replay) // no field can fail to encode
	replay.Body = r.Body
	if len(envelope)+base64.StdEncoding.EncodedLen(len(r.Body)) > maxSize {
		return problemResponse(fmt.Sprintf(
			"the request has been handled with status %d, but its response was too large to store", r.Status))
	}
	return replay
}

// unknownResponse returns what is replayed for a handler that wrote nothing.
func unknownResponse() response {
	return problemResponse("the request has been handled, but its response was not recorded")
}

func problemResponse(detail string) response {
	rec := &recorder{header: http.Header{}}
	writeProblem(rec, http.StatusInternalServerError, detail)
	return *rec.response()
}

func withoutCookies(header http.Header) http.Header {
	header = header.Clone()
	maps.DeleteFunc(header, func(name string, _ []string) bool { return http.CanonicalHeaderKey(name) == "Set-Cookie" })
	return header
}

// headerChanges returns the fields that differ between two headers, with nil for one that was deleted.
func headerChanges(before, after http.Header) http.Header {
	changes := http.Header{}
	for name := range before {
		if _, kept := after[name]; !kept {
			changes[name] = nil
		}
	}
	for name, values := range after {
		if old, existed := before[name]; !existed || !slices.Equal(old, values) {
			changes[name] = append([]string{}, values...) // not nil: a field without values suppresses the server's own
		}
	}
	return changes
}

func applyChanges(header, changes http.Header) {
	for name, values := range changes {
		if values == nil {
			delete(header, name)
		} else {
			header[name] = values
		}
	}
}

// deleteBodyHeaders deletes the headers that would be wrong for another body.
func deleteBodyHeaders(header http.Header) {
	for _, name := range []string{"Content-Length", "Content-Encoding", "Content-Disposition", "Etag"} {
		header.Del(name)
	}
}

func isConflict(status int) bool { return status == http.StatusConflict || status == http.StatusLocked }

// A recorder is an [http.ResponseWriter] that buffers the response.
type recorder struct {
	client      http.ResponseWriter
	outerHeader http.Header // the client's header before the handler ran
	header      http.Header

	passingThrough bool // see passThrough

	responded      bool // whether the handler has called WriteHeader or Write, rather than only Flush
	status         int  // 0 until the handler has called one of the three
	headerAtStatus http.Header
	body           []byte
	flushedAt      *int
}

func newRecorder(client http.ResponseWriter) *recorder {
	return &recorder{client: client, outerHeader: client.Header().Clone(), header: client.Header().Clone()}
}

// passThrough sends all later writes to the client, for a framework that answers after the handler has ended. It
// discards any response that the handler has begun. If there is none, it keeps the headers that the handler has set.
func (r *recorder) passThrough() {
	if r.status == 0 {
		applyChanges(r.client.Header(), headerChanges(r.outerHeader, r.header))
	}
	r.header = r.client.Header()
	r.passingThrough = true
}

func (r *recorder) Header() http.Header { return r.header }

func (r *recorder) WriteHeader(status int) {
	if r.passingThrough {
		r.client.WriteHeader(status)
		return
	}
	// Nothing has been sent yet, so a commit that fails after the response was written can still replace it.
	failed := status >= http.StatusInternalServerError || isConflict(status)
	if failed && r.status != 0 && r.status < http.StatusInternalServerError {
		r.status = 0
		r.body = nil
		r.flushedAt = nil
		deleteBodyHeaders(r.header)
		r.header.Del("Location")
	}
	if status >= http.StatusOK {
		r.responded = true
		r.setStatus(status)
	}
}

// setStatus fixes the status and the header, unless an earlier call has.
func (r *recorder) setStatus(status int) {
	if r.status == 0 {
		r.status = status
		r.headerAtStatus = r.header.Clone()
	}
}

func (r *recorder) Write(p []byte) (int, error) {
	if r.passingThrough {
		return r.client.Write(p)
	}
	r.WriteHeader(http.StatusOK)
	r.body = append(r.body, p...)
	return len(p), nil
}

// Flush implements [http.Flusher], but sends nothing yet.
func (r *recorder) Flush() {
	if r.passingThrough {
		_ = http.NewResponseController(r.client).Flush()
		return
	}
	r.setStatus(http.StatusOK)
	if r.flushedAt == nil {
		r.flushedAt = new(len(r.body))
	}
}

// SetWriteDeadline supports [http.ResponseController].
func (r *recorder) SetWriteDeadline(deadline time.Time) error {
	return http.NewResponseController(r.client).SetWriteDeadline(deadline)
}

// response returns what the handler wrote. It omits unchanged headers from outer middleware, such as a request ID.
func (r *recorder) response() *response {
	return &response{
		Status:     r.status,
		Header:     headerChanges(r.outerHeader, r.headerAtStatus),
		Body:       r.body,
		LateHeader: headerChanges(r.headerAtStatus, r.header),
		FlushedAt:  r.flushedAt,
	}
}
