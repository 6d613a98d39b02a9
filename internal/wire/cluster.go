package wire

// The values of [Cluster.Mode].
const (
	ModeCluster    = "cluster"    // an embedded store that several daemons replicate
	ModeStandalone = "standalone" // an embedded store that belongs to one daemon
	ModeExternal   = "external"   // any other store; the daemon does not know its servers, or other daemons that use it
)

// Cluster describes the daemons that keep a store, as seen by one of them.
type Cluster struct {
	Mode    string   `json:"mode" enum:"cluster,standalone,external" doc:"Where the daemon keeps its locks"`
	Store   string   `json:"store" doc:"Kind of store"`
	Version string   `json:"version,omitempty" doc:"Version of the responding daemon"`
	Members []Member `json:"members" nullable:"false" doc:"In order of address; empty for an external store"`
	Leader  string   `json:"leader,omitempty" doc:"Address of a cluster's leader, if it has one"`

	Healthy          bool `json:"healthy" doc:"Whether there is no problem and every member is healthy"`
	FailureTolerance int  `json:"failure_tolerance" doc:"How many more members can fail without causing an outage"`

	UsedBytes  int64 `json:"used_bytes,omitempty" doc:"Size of the largest member's database, excluding free pages"`
	QuotaBytes int64 `json:"quota_bytes,omitempty" doc:"Smallest quota of any member, which limits all of them"`

	Problem  string   `json:"problem,omitempty" doc:"Why this daemon cannot use its store, and what to do"`
	Warnings []string `json:"warnings" nullable:"false" doc:"Other conditions that need attention"`
}

// Member describes one daemon of a cluster.
type Member struct {
	Name    string `json:"name" doc:"Host name or IP address"`
	Address string `json:"address,omitempty" doc:"The HOST:PORT that the other members connect to"`
	Self    bool   `json:"self" doc:"Whether it is the responding daemon"`
	Leader  bool   `json:"leader"`
	Healthy bool   `json:"healthy" doc:"Whether it responds and is in sync with a majority"`
	Problem string `json:"problem,omitempty" doc:"Why it is not healthy"`

	Version    string `json:"version,omitempty" doc:"Absent if it did not respond"`
	UsedBytes  int64  `json:"used_bytes,omitempty" doc:"Size of its database, excluding free pages"`
	QuotaBytes int64  `json:"quota_bytes,omitempty" doc:"Maximum size of its database"`
}

// SnapshotType is the media type of a snapshot of the embedded store.
const SnapshotType = "application/octet-stream"
