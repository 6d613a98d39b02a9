package embedded

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/etcd/pkg/v3/ioutil"
	"go.etcd.io/etcd/server/v3/storage/backend"
	"go.etcd.io/etcd/server/v3/storage/datadir"
	"go.etcd.io/etcd/server/v3/storage/mvcc"
	"go.etcd.io/etcd/server/v3/storage/schema"
	"go.etcd.io/etcd/server/v3/storage/wal"
	"go.uber.org/zap"
)

// An incarnation identifies a data directory. A member that loses its disk comes back as a new incarnation.
type incarnation struct {
	ID      types.ID `json:"id"`      // random; a replacement also uses it as its etcd member ID
	Created int64    `json:"created"` // Unix microseconds
}

// An identity records which member of which cluster a data directory belongs to.
type identity struct {
	Incarnation incarnation `json:"incarnation"`
	Self        string      `json:"self"`
	Peers       []string    `json:"peers"`

	// Founders lists the incarnations that formed the cluster. It is empty until this member has found the others.
	Founders []incarnation `json:"founders"`
}

func identityPath(c *Config) string {
	return filepath.Join(datadir.ToMemberDir(c.etcdDir()), "holdfast.json")
}

func hasRaftLog(c *Config) bool { return wal.Exist(datadir.ToWALDir(c.etcdDir())) }

// loadIdentity reads or creates the data directory's identity, and verifies that it matches c.
func loadIdentity(c *Config) (*identity, error) {
	id := &identity{}
	data, err := os.ReadFile(identityPath(c))
	if err == nil {
		err = json.Unmarshal(data, id)
	}
	matches := id.Self == c.Self && slices.Equal(id.Peers, c.Peers)
	switch {
	case err == nil && matches:
		return id, nil
	case !hasRaftLog(c) && (err == nil || errors.Is(err, fs.ErrNotExist)):
		id = &identity{
			Incarnation: incarnation{ID: types.ID(rand.Uint64()), Created: time.Now().UnixMicro()},
			Self:        c.Self, Peers: c.Peers,
		}
		if !c.clustered() {
			id.Founders = []incarnation{id.Incarnation}
		}
		err := id.save(c)
		return id, err
	case err != nil:
		return nil, fmt.Errorf("data directory %s is damaged: %w", c.Dir, err)
	case len(id.Peers) == 0:
		return nil, fmt.Errorf("%s belongs to a standalone daemon: give a cluster member an empty --data directory", c.Dir)
	}
	return nil, fmt.Errorf("%s belongs to member %s of the cluster %v: pass those as --self and --peers",
		c.Dir, id.Self, id.Peers)
}

// save writes the identity atomically. etcd syncs the directory when it creates the Raft log there.
func (id *identity) save(c *Config) error {
	path := identityPath(c)
	data, err := json.Marshal(id)
	if err := errors.Join(err, os.MkdirAll(filepath.Dir(path), 0o700)); err != nil {
		return err
	}
	if err := ioutil.WriteAndSyncFile(path+".new", data, 0o600); err != nil {
		return err
	}
	return os.Rename(path+".new", path)
}

// isReplacement reports whether the cluster was formed with an earlier incarnation of this member.
func (id *identity) isReplacement() bool {
	return len(id.Founders) > 0 && !slices.Contains(id.Founders, id.Incarnation)
}

// createDatabase creates an empty etcd database whose revision is the cluster's creation time in microseconds.
//
// Fencing tokens are revisions, and etcd performs far fewer than a million writes per second, so the tokens of a
// recreated store exceed all those of its predecessor. Every member must start at the same revision, because each one
// numbers the writes in the Raft log independently.
func (id *identity) createDatabase(c *Config) error {
	var revision int64
	for _, founder := range id.Founders {
		revision = max(revision, founder.Created)
	}
	if err := os.MkdirAll(datadir.ToSnapDir(c.etcdDir()), 0o700); err != nil {
		return err
	}
	db := backend.NewDefaultBackend(zap.NewNop(), datadir.ToBackendFileName(c.etcdDir()))
	tx := db.BatchTx()
	tx.LockOutsideApply()
	schema.UnsafeCreateMetaBucket(tx)
	mvcc.UnsafeSetScheduledCompact(tx, revision)
	mvcc.UnsafeSetFinishedCompact(tx, revision) // etcd resumes from the last compacted revision
	tx.Unlock()
	return db.Close()
}
