package wire

// ResultsInfo is the response to GET /v1/results.
type ResultsInfo struct {
	MaxValueSize int `json:"max_value_size" doc:"Size limit of a record, in bytes"`

	Refusal *Problem `json:"refusal,omitempty" doc:"Why no run may begin, if the store can lose its result"`
}

// LoadResponse is the response to GET /v1/results/load.
type LoadResponse struct {
	Value []byte `json:"value,omitempty" doc:"Absent if the key does not exist"`
}

// SwapRequest is the body of POST /v1/results/swap.
type SwapRequest struct {
	Key   string `json:"key"`
	Old   []byte `json:"old,omitempty" doc:"Expected current value; omit if the key must not exist"`
	Value []byte `json:"value"`
	TTL   Millis `json:"ttl_ms" doc:"How long to keep the value"`

	Within string `json:"within,omitempty" doc:"As in /v1/acquire"`
}

// SwapResponse is the response to POST /v1/results/swap.
type SwapResponse struct {
	Swapped bool `json:"swapped"`
}

// DeleteRequest is the body of POST /v1/results/delete.
type DeleteRequest struct {
	Key string `json:"key"`
	Old []byte `json:"old" doc:"Expected current value"`

	Within string `json:"within,omitempty" doc:"As in /v1/acquire"`
}

// DeleteResponse is the response to POST /v1/results/delete.
type DeleteResponse struct {
	Deleted bool `json:"deleted"`
}

// PurgeRequest is the body of POST /v1/once/purge.
type PurgeRequest struct {
	Prefix string `json:"prefix" doc:"Beginning of the records' lock names, such as shop/; empty matches all"`
}

// ScanResponse is the response to GET /v1/results/scan.
type ScanResponse struct {
	Entries []ScanEntry `json:"entries" nullable:"false"`
	Next    string      `json:"next,omitempty" doc:"The cursor of the next page; absent from the last"`
}

// ScanEntry is one key in a [ScanResponse].
type ScanEntry struct {
	Key       string `json:"key"`
	Head      []byte `json:"head" doc:"The first 4,096 bytes of the value"`
	ExpiresIn Millis `json:"expires_in_ms"`
}
