package embedded

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"time"

	"go.etcd.io/bbolt"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/etcd/server/v3/etcdserver"
	"go.etcd.io/etcd/server/v3/lease/leasepb"
	"go.etcd.io/etcd/server/v3/storage/mvcc"
	"go.etcd.io/etcd/server/v3/storage/schema"
	"google.golang.org/protobuf/proto"

	"github.com/holdfast-go/holdfast/driver"
)

// A snapshot has the same format as one from etcd: the database file followed by its SHA-256 checksum. The database has
// an additional bucket for the manifest.
const (
	snapshotFormat = 1
	manifestBucket = "holdfast"
	manifestKey    = "manifest"
)

// A manifest describes the store from which a snapshot was taken.
type manifest struct {
	Format  int       `json:"format"`
	Origin  types.ID  `json:"origin"` // see identity.origin
	TakenAt time.Time `json:"taken_at"`
	Token   int64     `json:"token"` // at least as large as every fencing token in the snapshot
}

// Snapshot returns a snapshot that includes every write acknowledged before the call, and its size in bytes. It returns
// [driver.ErrUnavailable] without a majority, and [driver.ErrRefused] until the previous snapshot has been closed.
//
// The snapshot is first written to the data directory. etcd can reuse no space while it is being read, so a slow
// download straight from the database could fill the quota.
func (s *Store) Snapshot(ctx context.Context) (snapshot io.ReadCloser, size int64, err error) {
	if !s.isReady() {
		return nil, 0, s.errNotReady()
	}
	if err := s.catchUp(ctx); err != nil {
		return nil, 0, fmt.Errorf("%w; without a majority, stop the daemon and take the snapshot from its data directory",
			err)
	}
	if !s.spooling.CompareAndSwap(false, true) {
		return nil, 0, fmt.Errorf("%w: this daemon is already sending a snapshot", driver.ErrRefused)
	}
	spool := &spooledSnapshot{store: s}
	size, err = spool.create()
	if err != nil {
		return nil, 0, errors.Join(err, spool.Close())
	}
	return spool, size, nil
}

func (c *Config) spoolPath() string { return filepath.Join(c.Dir, "snapshot.tmp") }

// A spooledSnapshot is a file that is deleted when it is closed.
type spooledSnapshot struct {
	store *Store
	file  *os.File
}

func (s *spooledSnapshot) create() (size int64, err error) {
	path := s.store.config.spoolPath()
	if err := writeSnapshot(s.store.etcd.Load(), s.store.identity.Load(), path); err != nil {
		return 0, err
	}
	if s.file, err = os.Open(path); err != nil {
		return 0, err
	}
	info, err := s.file.Stat()
	if err != nil {
		return 0, err
	}
	return info.Size(), nil
}

func (s *spooledSnapshot) Read(p []byte) (int, error) { return s.file.Read(p) }

func (s *spooledSnapshot) Close() error {
	defer s.store.spooling.Store(false)
	_ = s.file.Close() // it was only read, or is nil
	return os.RemoveAll(s.store.config.spoolPath())
}

// writeSnapshot writes a snapshot of the member's database to a file.
func writeSnapshot(etcd *etcdserver.EtcdServer, id *identity, path string) error {
	database := etcd.Backend().Snapshot()
	err := createFile(path, func(w io.Writer) error {
		_, err := database.WriteTo(w)
		return err
	})
	if err := errors.Join(err, database.Close()); err != nil {
		return err
	}

	kv, revision, err := readLocal(etcd, epochsKey)
	var es epochs
	if kv != nil {
		es, err = parseEpochs(kv)
	}
	if err != nil {
		return err
	}
	m := manifest{Format: snapshotFormat, Origin: id.origin(), TakenAt: time.Now().UTC()}
	m.Token = int64(es.token(uint64(revision)))
	if restorer, ok := id.restorer(); ok { // there is no epoch until the pause has ended
		m.Token = max(m.Token, restorer.Recovery.Token)
	}
	if err := addManifest(path, &m); err != nil {
		return err
	}
	return appendChecksum(path)
}

// createFile creates or truncates a file that only its owner can read, fills it by calling write, and syncs it.
func createFile(path string, write func(io.Writer) error) error {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	if err := write(f); err != nil {
		return errors.Join(err, f.Close())
	}
	return errors.Join(f.Sync(), f.Close())
}

func addManifest(path string, m *manifest) error {
	value, err := json.Marshal(m)
	if err != nil {
		return err
	}
	db, err := bbolt.Open(path, 0o600, nil)
	if err != nil {
		return err
	}
	var size int64
	err = db.Update(func(tx *bbolt.Tx) error {
		bucket, err := tx.CreateBucket([]byte(manifestBucket))
		if err != nil {
			return err
		}
		return bucket.Put([]byte(manifestKey), value)
	})
	if err == nil {
		err = db.View(func(tx *bbolt.Tx) error {
			size = tx.Size()
			return nil
		})
	}
	if err := errors.Join(err, db.Close()); err != nil {
		return err
	}
	return os.Truncate(path, size) // bbolt grows a file in large steps
}

func appendChecksum(path string) error {
	f, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		return err
	}
	hash := sha256.New()
	if _, err = io.Copy(hash, f); err == nil {
		_, err = f.Write(hash.Sum(nil))
	}
	return errors.Join(err, f.Sync(), f.Close())
}

var errDamaged = errors.New("its checksum does not match, so it is damaged, truncated, or not a snapshot")

func verifyChecksum(path string) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close() //nolint:errcheck // it was only read
	info, err := f.Stat()
	if err != nil {
		return err
	}
	if info.Size() <= sha256.Size {
		return errDamaged
	}
	hash := sha256.New()
	if _, err := io.CopyN(hash, f, info.Size()-sha256.Size); err != nil {
		return err
	}
	checksum, err := io.ReadAll(f)
	if err != nil {
		return err
	}
	if !bytes.Equal(checksum, hash.Sum(nil)) {
		return errDamaged
	}
	return nil
}

// A snapshotReader reads a snapshot without changing the file.
type snapshotReader struct {
	manifest

	db *bbolt.DB
}

// openSnapshot verifies a snapshot and opens it.
func openSnapshot(path string) (*snapshotReader, error) {
	if err := verifyChecksum(path); err != nil {
		return nil, err
	}
	db, err := bbolt.Open(path, 0o600, &bbolt.Options{ReadOnly: true, Timeout: time.Second})
	if err != nil {
		return nil, err
	}
	r := &snapshotReader{db: db}
	if err := db.View(r.readManifest); err != nil {
		return nil, errors.Join(err, db.Close())
	}
	return r, nil
}

func (r *snapshotReader) readManifest(tx *bbolt.Tx) error {
	bucket := tx.Bucket([]byte(manifestBucket))
	if bucket == nil || tx.Bucket(schema.Key.Name()) == nil || tx.Bucket(schema.Lease.Name()) == nil {
		return errors.New("it was not written by holdfastd snapshot")
	}
	if err := json.Unmarshal(bucket.Get([]byte(manifestKey)), &r.manifest); err != nil {
		return err
	}
	if r.Format != snapshotFormat {
		return fmt.Errorf("it has format %d, but this holdfastd reads only %d: use the version that wrote it",
			r.Format, snapshotFormat)
	}
	return nil
}

func (r *snapshotReader) close() { _ = r.db.Close() } // it was only read

// forEach calls visit with the latest version of each key and its lease, in the order in which they were written. The
// lease is nil if the key has none.
func (r *snapshotReader) forEach(visit func(*mvccpb.KeyValue, *leasepb.Lease) error) error {
	return r.db.View(func(tx *bbolt.Tx) error {
		leases := map[int64]*leasepb.Lease{}
		err := tx.Bucket(schema.Lease.Name()).ForEach(func(_, value []byte) error {
			lease := &leasepb.Lease{}
			err := proto.Unmarshal(value, lease)
			leases[lease.ID] = lease
			return err
		})
		if err != nil {
			return err
		}

		// The bucket holds every version since the last compaction, in order of revision.
		forEachVersion := func(f func(revision []byte, kv *mvccpb.KeyValue) error) error {
			return tx.Bucket(schema.Key.Name()).ForEach(func(revision, value []byte) error {
				kv := &mvccpb.KeyValue{}
				if err := proto.Unmarshal(value, kv); err != nil {
					return err
				}
				return f(revision, kv)
			})
		}
		latest := map[string][]byte{}
		err = forEachVersion(func(revision []byte, kv *mvccpb.KeyValue) error {
			latest[string(kv.Key)] = revision
			return nil
		})
		if err != nil {
			return err
		}
		return forEachVersion(func(revision []byte, kv *mvccpb.KeyValue) error {
			if mvcc.IsTombstone(revision) || !bytes.Equal(revision, latest[string(kv.Key)]) {
				return nil
			}
			return visit(kv, leases[kv.Lease])
		})
	})
}

// A Summary describes the contents of a snapshot.
type Summary struct {
	TakenAt    time.Time
	Records    int           // idempotency results and audit records
	Bytes      int64         // their total size
	Locks      int           // holders and waiters
	LongestTTL time.Duration // of any lock, release delay or earlier pause; 0 if there is none

	manifest manifest
}

// Inspect verifies the snapshot in a file and summarizes it.
func Inspect(path string) (*Summary, error) {
	r, err := openSnapshot(path)
	if err != nil {
		return nil, err
	}
	defer r.close()
	s := &Summary{TakenAt: r.TakenAt, manifest: r.manifest}
	err = r.forEach(func(kv *mvccpb.KeyValue, lease *leasepb.Lease) error {
		isLock := bytes.HasPrefix(kv.Key, []byte(lockPrefix))
		if isLock {
			s.Locks++
		}
		if isRecord(kv) {
			s.Records++
			s.Bytes += int64(len(kv.Key) + len(kv.Value))
		}
		// The whole TTL counts, because the holder may have renewed since.
		if lease != nil && (isLock || string(kv.Key) == pauseKey) {
			s.LongestTTL = max(s.LongestTTL, time.Duration(lease.TTL)*time.Second)
		}
		return nil
	})
	return s, err
}

// SaveSnapshot creates or replaces the file at path with the snapshot that write puts into the file at the path that
// it is given. A failure, including a damaged snapshot, leaves any existing file as it was.
func SaveSnapshot(path string, write func(path string) error) (*Summary, error) {
	scratch, err := os.MkdirTemp(filepath.Dir(path), "."+filepath.Base(path)+".tmp")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(scratch) //nolint:errcheck // the outcome does not depend on it
	written := filepath.Join(scratch, "snapshot")
	if err := write(written); err != nil {
		return nil, err
	}
	summary, err := Inspect(written)
	if err != nil {
		return nil, fmt.Errorf("the snapshot is unusable: %w", err)
	}
	if err := os.Rename(written, path); err != nil {
		return nil, err
	}
	syncDir(filepath.Dir(path))
	return summary, nil
}

// CopyTo writes everything from r to a file that only its owner can read, and syncs it.
func CopyTo(path string, r io.Reader) error {
	return createFile(path, func(w io.Writer) error {
		_, err := io.Copy(w, r)
		return err
	})
}
