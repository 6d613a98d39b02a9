package once

import (
	"cmp"
	"encoding/base64"
	"encoding/json"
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
}

func (r *response) send(w http.ResponseWriter) {
	maps.Copy(w.Header(), r.Header)
	w.WriteHeader(r.Status)
	_, _ = w.Write(r.Body) // the client may have disconnected
}

// forReplay returns a copy of r without cookies, which often hold credentials. If the copy would exceed maxSize bytes
// of JSON, its body is replaced by a notice.
func (r *response) forReplay(maxSize int) response {
	replay := response{Status: r.Status, Header: r.Header.Clone()}
	maps.DeleteFunc(replay.Header, func(name string, _ []string) bool {
		return http.CanonicalHeaderKey(name) == "Set-Cookie"
	})
	envelope, _ := json.Marshal(replay) // no field can fail to encode
	replay.Body = r.Body
	if len(envelope)+base64.StdEncoding.EncodedLen(len(r.Body)) > maxSize {
		replay.Body = []byte("The original response body was too large to store.\n")
		replay.Header.Set("Content-Type", "text/plain; charset=utf-8")
		deleteBodyHeaders(replay.Header)
	}
	return replay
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
	client http.ResponseWriter
	status int // 0 until the handler writes something
	header http.Header
	body   []byte
}

func (r *recorder) Header() http.Header { return r.header }

func (r *recorder) WriteHeader(status int) {
	// Nothing has been sent yet, so a commit that fails after the response was written can still replace it.
	failed := status >= http.StatusInternalServerError || isConflict(status)
	if failed && r.status != 0 && r.status < http.StatusInternalServerError {
		r.status = 0
		r.body = nil
		deleteBodyHeaders(r.header)
		r.header.Del("Location")
	}
	if r.status == 0 && status >= http.StatusOK {
		r.status = status
	}
}

func (r *recorder) Write(p []byte) (int, error) {
	r.WriteHeader(http.StatusOK)
	r.body = append(r.body, p...)
	return len(p), nil
}

// Flush does nothing. It exists for handlers that assume an [http.Flusher].
func (r *recorder) Flush() {}

// SetWriteDeadline supports [http.ResponseController].
func (r *recorder) SetWriteDeadline(deadline time.Time) error {
	return http.NewResponseController(r.client).SetWriteDeadline(deadline)
}

// response returns what the handler wrote. It omits unchanged headers from outer middleware, such as a request ID.
func (r *recorder) response() *response {
	header := r.header.Clone()
	for name, outer := range r.client.Header() {
		if values, ok := header[name]; !ok {
			header[name] = nil
		} else if slices.Equal(values, outer) {
			delete(header, name)
		}
	}
	return &response{Status: cmp.Or(r.status, http.StatusOK), Header: header, Body: r.body}
}
