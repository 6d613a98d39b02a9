package wire

// AcquireManyRequest is the body of POST /v1/acquire-many.
type AcquireManyRequest struct {
	Names []string `json:"names" minItems:"1" nullable:"false" doc:"At most 1,000 different lock names, in any order"`
	Limit int      `json:"limit,omitempty" minimum:"-1" maximum:"1000000" doc:"As for /v1/acquire, for each lock"`
	AcquireOptions

	TryFirst int `json:"try_first,omitempty" minimum:"0" doc:"With request_id, how many locks to try together first"`
}

// AcquireManyResponse is the response to POST /v1/acquire-many.
type AcquireManyResponse struct {
	Locks []Lease `json:"locks" nullable:"false" doc:"One lease for each lock, sorted by name"`
}

// ReleaseManyRequest is the body of POST /v1/release-many.
type ReleaseManyRequest struct {
	IDs []string `json:"ids,omitempty" maxItems:"1000" doc:"Lease IDs. To give up a set, pass names and request_id"`

	Names     []string `json:"names,omitempty" doc:"As passed to /v1/acquire-many"`
	RequestID string   `json:"request_id,omitempty" doc:"As passed to /v1/acquire-many"`
	Limit     int      `json:"limit,omitempty" minimum:"-1" maximum:"1000000" doc:"As passed to /v1/acquire-many"`

	Unanswered bool `json:"unanswered,omitempty" doc:"An acquire got no response; cancels its request_id for good"`
}

// ReleaseManyResponse is the response to POST /v1/release-many.
type ReleaseManyResponse struct {
	Locks []Release `json:"locks" nullable:"false" doc:"One result per ID, in order, or per lock, sorted by name"`
}

// Release is the result for one lock in a [ReleaseManyResponse].
type Release struct {
	Status int    `json:"status" doc:"The status code that /v1/release would have returned"`
	Detail string `json:"detail,omitempty" doc:"Explanation of a failure"`
	Code   string `json:"code,omitempty" enum:"refused,denied" doc:"Cause of a 503 that is not an outage"`
}
