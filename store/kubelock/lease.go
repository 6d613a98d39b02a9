package kubelock

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"regexp"
	"strings"
)

// The label that marks this package's Leases.
const (
	managerLabel = "app.kubernetes.io/managed-by"
	manager      = "holdfast"
)

// lease is the part of a coordination.k8s.io/v1 Lease that this package uses.
type lease struct {
	Metadata metadata `json:"metadata"`
	Spec     spec     `json:"spec"`
}

type metadata struct {
	version
	Name        string            `json:"name"`
	Labels      map[string]string `json:"labels"`
	Annotations map[string]string `json:"annotations"`
}

// version identifies one state of one object. Both values are opaque.
type version struct {
	UID             string `json:"uid,omitempty"`
	ResourceVersion string `json:"resourceVersion,omitempty"`
}

// spec is written for kubectl and monitoring tools. The locking protocol does not depend on it.
type spec struct {
	HolderIdentity       string `json:"holderIdentity,omitempty"`
	RenewTime            string `json:"renewTime,omitempty"`
	LeaseDurationSeconds int32  `json:"leaseDurationSeconds,omitempty"`
}

func newLease(name string, annotations map[string]string) *lease {
	labels := map[string]string{managerLabel: manager}
	return &lease{Metadata: metadata{Name: name, Labels: labels, Annotations: annotations}}
}

func (l *lease) managed() bool { return l.Metadata.Labels[managerLabel] == manager }

func (l *lease) foreignError() error {
	return fmt.Errorf("the Lease %q was not created by Holdfast or has been edited; delete it or use another namespace",
		l.Metadata.Name)
}

var separators = regexp.MustCompile(`[^a-z0-9]+`)

// leaseName returns the name of a lock's Lease: a readable approximation of the lock name, followed by its hash.
func leaseName(lock string) string {
	const maxReadable = 48
	readable := separators.ReplaceAllString("holdfast-"+strings.ToLower(lock), "-")
	return strings.TrimSuffix(readable[:min(len(readable), maxReadable)], "-") + "-" + hash(lock)
}

func hash(s string) string {
	sum := sha256.Sum256([]byte(s))
	return hex.EncodeToString(sum[:10])
}

// patch is a JSON Patch (RFC 6902). The API server applies it atomically to the current object, or not at all if one
// of its tests fails. Unlike an update, it never creates a missing Lease.
type patch []operation

type operation struct {
	Op    string `json:"op"`
	Path  string `json:"path"`
	Value any    `json:"value"`
}

// test requires path to have the given value. Kubernetes treats an absent member as nil.
func (p *patch) test(path string, value any) { *p = append(*p, operation{"test", path, value}) }
func (p *patch) set(path string, value any)  { *p = append(*p, operation{"add", path, value}) }
func (p *patch) unset(path string)           { *p = append(*p, operation{"remove", path, nil}) }

func annotationPath(key string) string { return metadataPath("annotations", key) }

func metadataPath(field, key string) string {
	return "/metadata/" + field + "/" + strings.ReplaceAll(key, "/", "~1")
}
