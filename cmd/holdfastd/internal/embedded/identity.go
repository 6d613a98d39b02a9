package embedded

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/etcd/pkg/v3/ioutil"
	"go.etcd.io/etcd/server/v3/storage/datadir"
	"go.etcd.io/etcd/server/v3/storage/wal"
	"go.etcd.io/etcd/server/v3/storage/wal/walpb"
	"go.uber.org/zap"
)

// An incarnation identifies a data directory. A member that loses its disk comes back as a new incarnation.
type incarnation struct {
	ID       types.ID `json:"id"`                // random
	Recovery recovery `json:"recovery,omitzero"` // set if the directory was created by Recover
}

func newIncarnation(r recovery) incarnation {
	return incarnation{ID: types.ID(rand.Uint64()), Recovery: r}
}

func (i incarnation) recovered() bool { return i.Recovery != recovery{} }

// A member is an entry in etcd's member list.
type member struct {
	ID      types.ID `json:"id"`
	Address string   `json:"address"`
}

func addressesOf(members []member) []string {
	addresses := make([]string, len(members))
	for i, m := range members {
		addresses[i] = m.Address
	}
	return addresses
}

// An identity records which member of which cluster a data directory belongs to.
type identity struct {
	Incarnation incarnation `json:"incarnation"`
	Self        string      `json:"self"`
	Peers       []string    `json:"peers"` // the configuration, which may be ahead of Members or behind it

	// Founders lists the incarnations that formed the cluster, and thereby identifies it. It is empty until this member
	// has formed the cluster or been admitted.
	Founders []incarnation `json:"founders"`

	// MemberID is etcd's ID for this member. etcd chooses those of the founders. Any other member uses the ID of its
	// incarnation.
	MemberID types.ID `json:"member_id"`

	// Members is etcd's member list in order of address, as of the last time this member was in sync with a majority.
	Members []member `json:"members"`

	// Listed holds the members that Peers has included at some time. It tells a list from which the operator removed a
	// member apart from one to which the member has not been added yet.
	Listed []types.ID `json:"listed"`
}

func identityPath(etcdDir string) string {
	return filepath.Join(datadir.ToMemberDir(etcdDir), "holdfast.json")
}

func hasRaftLog(etcdDir string) bool { return wal.Exist(datadir.ToWALDir(etcdDir)) }

func readIdentity(etcdDir string) (*identity, error) {
	data, err := os.ReadFile(identityPath(etcdDir))
	if err != nil {
		return nil, err
	}
	id := &identity{}
	if err := json.Unmarshal(data, id); err != nil {
		return nil, fmt.Errorf("%s: %w", identityPath(etcdDir), err)
	}
	return id, nil
}

// loadIdentity reads or creates the data directory's identity, and verifies that c can apply to it. If the directory
// has a Raft log, the result has the Self and Peers of the previous run.
func loadIdentity(c *Config) (*identity, error) {
	isNew := !hasRaftLog(c.etcdDir())
	id, err := readIdentity(c.etcdDir())
	if isNew && errors.Is(err, fs.ErrNotExist) {
		id = &identity{}
	} else if err != nil {
		return nil, fmt.Errorf("data directory %s is damaged: %w", c.Dir, err)
	}
	// A member that is about to be removed keeps running with a list that lacks it.
	mayBeLeaving := !isNew && id.Self == c.Self
	if c.clustered() && !mayBeLeaving && !slices.Contains(c.Peers, c.Self) {
		return nil, fmt.Errorf("invalid --self %s: must be one of %v", c.Self, c.Peers)
	}
	if isNew {
		return id.prepare(c)
	}

	wasClustered := len(id.Peers) > 0
	isTaken := slices.Contains(addressesOf(id.Members), c.Self)
	switch {
	case !wasClustered && c.clustered():
		return nil, fmt.Errorf("%s belongs to a standalone daemon: give a cluster member an empty --data directory, "+
			"or convert this one with holdfastd recover", c.Dir)
	case id.Self != c.Self && (!c.clustered() || isTaken || len(id.Members) == 0):
		return nil, fmt.Errorf("%s belongs to member %s of the cluster %s: pass those as --self and --peers",
			c.Dir, id.Self, list(id.addresses()))
	}
	return id, nil
}

// prepare saves and returns the identity of a directory without a Raft log.
func (id *identity) prepare(c *Config) (*identity, error) {
	fresh := &identity{Incarnation: id.Incarnation, Self: c.Self, Peers: c.Peers}
	if id.Incarnation.ID == 0 || id.Self != c.Self || !slices.Equal(id.Peers, c.Peers) {
		fresh.Incarnation = newIncarnation(id.Incarnation.Recovery)
	} else if id.isFounder() {
		return id, nil
	}
	fresh.MemberID = fresh.Incarnation.ID
	if !c.clustered() {
		fresh.Founders = []incarnation{fresh.Incarnation}
	}
	if err := fresh.save(c.etcdDir()); err != nil {
		return nil, err
	}
	return fresh, nil
}

// save writes the identity atomically. etcd syncs the directory when it creates the Raft log there.
func (id *identity) save(etcdDir string) error {
	path := identityPath(etcdDir)
	data, err := json.Marshal(id)
	if err := errors.Join(err, os.MkdirAll(filepath.Dir(path), 0o700)); err != nil {
		return err
	}
	if err := ioutil.WriteAndSyncFile(path+".new", data, 0o600); err != nil {
		return err
	}
	return os.Rename(path+".new", path)
}

func (id *identity) isFounder() bool { return slices.Contains(id.Founders, id.Incarnation) }

// addresses returns the addresses of the cluster's members, or of the intended ones if they are not known yet.
func (id *identity) addresses() []string {
	if len(id.Members) == 0 {
		return id.Peers
	}
	return addressesOf(id.Members)
}

// restorer returns the founder that has the most recent copy of an earlier store, and false if none has a copy.
func (id *identity) restorer() (newest incarnation, ok bool) {
	for _, founder := range id.Founders {
		if founder.recovered() && (!ok || founder.Recovery.Token > newest.Recovery.Token) {
			newest = founder
			ok = true
		}
	}
	return newest, ok
}

// origin identifies a store together with all those that were recovered from it. It returns 0 for a directory that
// has never held any data.
func (id *identity) origin() types.ID {
	if restorer, ok := id.restorer(); ok {
		return restorer.Recovery.Origin
	}
	if len(id.Founders) > 0 {
		return id.Founders[0].ID
	}
	return id.Incarnation.Recovery.Origin
}

// nextDir is the directory that replaces etcd's at the next start. Creating it is the single step that commits a
// recovery, so a crash cannot leave a data directory that looks new.
func nextDir(dir string) string { return filepath.Join(dir, "etcd.next") }

// asideDir returns a new path for data that the daemon no longer uses.
func asideDir(c *Config) string {
	return c.etcdDir() + ".before-" + time.Now().UTC().Format("20060102T150405.000Z")
}

// switchToNextDir moves the directory at [nextDir] into place if there is one. It keeps the directory that it replaces,
// and returns its new path or "".
func switchToNextDir(c *Config) (previous string, err error) {
	if _, err := os.Stat(nextDir(c.Dir)); errors.Is(err, fs.ErrNotExist) {
		return "", nil
	}
	previous = asideDir(c)
	err = os.Rename(c.etcdDir(), previous)
	if errors.Is(err, fs.ErrNotExist) {
		previous = ""
	} else if err != nil {
		return "", err
	}
	if err := os.Rename(nextDir(c.Dir), c.etcdDir()); err != nil {
		return "", err
	}
	syncDir(c.Dir)
	return previous, nil
}

// hasEmptyRaftLog reports whether etcd has created its log, but has not written the first entry. A log that cannot be
// read does not count: etcd reports any damage, and the start of a long log has been deleted.
func hasEmptyRaftLog(etcdDir string) bool {
	state, err := wal.Verify(zap.NewNop(), datadir.ToWALDir(etcdDir), &walpb.Snapshot{})
	return err == nil && state.GetTerm() == 0
}

// undoFirstStart sets etcd's database and log aside if a standalone store was stopped before the log's first entry.
// That entry names the only member, so etcd would wait forever for a leader. A cluster member gets the entry from its
// peers instead.
//
// The identity and the seed of a recovery stay in place, because the next attempt needs them.
func undoFirstStart(c *Config, id *identity) error {
	etcdDir := c.etcdDir()
	if c.clustered() || !hasEmptyRaftLog(etcdDir) {
		return nil
	}
	previous := asideDir(c)
	if err := id.save(previous); err != nil { // makes it a complete data directory
		return err
	}
	// The log goes last, so that the next start finishes this if it is cut short too.
	err := os.Rename(datadir.ToSnapDir(etcdDir), datadir.ToSnapDir(previous))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err := os.Rename(datadir.ToWALDir(etcdDir), datadir.ToWALDir(previous)); err != nil {
		return err
	}
	slog.Warn("set the data of an unfinished first start aside; delete it once the store is healthy",
		"directory", previous)
	return nil
}

// syncDir makes the renames in dir durable, on the systems that can sync a directory.
func syncDir(dir string) {
	if f, err := os.Open(dir); err == nil {
		_ = f.Sync()
		_ = f.Close()
	}
}
