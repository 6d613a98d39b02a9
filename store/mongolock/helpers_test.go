//go:build integration

package mongolock_test

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"
	"go.mongodb.org/mongo-driver/v2/mongo/options"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver/mongotest"
	"github.com/holdfast-go/holdfast/internal/fixtures/tier"
	"github.com/holdfast-go/holdfast/store/mongolock"
)

var (
	must      = storetest.Must
	wantError = storetest.WantError
)

// A deployment is a replica set or a standalone server that requires authentication. Its user "app" has only the role
// readWrite on the database "shop".
type deployment struct {
	t       *testing.T
	members []*mongotest.Server
	direct  []*mongo.Client // an administrator's connection to each member
	admin   *mongo.Client   // an administrator's connection to the primary
}

func startStandalone(t *testing.T, args ...string) *deployment {
	t.Helper()
	d := startMembers(t, 1, append(args, "--auth")...)
	d.createUsers(d.connect("mongodb://" + d.hosts()))
	return d
}

// startReplicaSet starts three members, of which the first is the primary.
func startReplicaSet(t *testing.T) *deployment {
	t.Helper()
	tier.Slow(t)
	keyFile := filepath.Join(t.TempDir(), "key")
	must(t, os.WriteFile(keyFile, []byte("sharedsecret"), 0o600))
	d := startMembers(t, 3, "--replSet=rs", "--oplogSize=200", "--keyFile", keyFile,
		"--setParameter=enableTestCommands=1")
	var members []bson.M
	for i, m := range d.members {
		members = append(members, bson.M{"_id": i, "host": m.Addr()})
	}
	// A set of one elects its member at once. After that, the tests call every election themselves, so that a busy
	// machine causes none.
	settings := bson.M{"electionTimeoutMillis": 300_000, "heartbeatIntervalMillis": 500, "chainingAllowed": false}
	config := bson.M{"_id": "rs", "members": members[:1], "settings": settings}
	anonymous := d.connect("mongodb://" + d.members[0].Addr() + "/?directConnection=true")
	must(t, run(anonymous, "admin", "replSetInitiate", config, nil))
	storetest.WaitFor(t, "a primary", func() bool { return isPrimary(t, anonymous) })
	d.createUsers(anonymous)

	// Only a forced reconfiguration can add two voters at once.
	config["members"] = members
	config["version"] = 100
	must(t, run(d.direct[0], "admin", "replSetReconfig", config, bson.M{"force": true}))
	d.awaitReplication()
	return d
}

// awaitReplication waits until all members have all writes.
func (d *deployment) awaitReplication() {
	d.t.Helper()
	d.run("insert", "barrier", bson.M{"documents": bson.A{bson.M{}}, "writeConcern": bson.M{"w": len(d.members)}})
}

func isPrimary(t *testing.T, member *mongo.Client) bool {
	var hello struct{ IsWritablePrimary bool }
	_ = member.Database("admin").RunCommand(t.Context(), bson.M{"hello": 1}).Decode(&hello)
	return hello.IsWritablePrimary
}

func startMembers(t *testing.T, n int, args ...string) *deployment {
	t.Helper()
	d := &deployment{t: t, members: make([]*mongotest.Server, n)}
	errs := make([]error, n)
	var wg sync.WaitGroup
	for i := range n {
		wg.Go(func() {
			d.members[i], errs[i] = mongotest.Start(args...)
			if errs[i] == nil {
				t.Cleanup(d.members[i].Close)
			}
		})
	}
	wg.Wait()
	must(t, errors.Join(errs...))
	return d
}

// createUsers uses the exception that lets a local client create the first user.
func (d *deployment) createUsers(anonymous *mongo.Client) {
	d.t.Helper()
	must(d.t, run(anonymous, "admin", "createUser", "root", bson.M{"pwd": "root", "roles": bson.A{"root"}}))
	d.admin = d.connect("mongodb://root:root@" + d.members[0].Addr())
	for _, m := range d.members {
		d.direct = append(d.direct, d.connect("mongodb://root:root@"+m.Addr()+"/?directConnection=true"))
	}
	d.run("createUser", "app", bson.M{"pwd": "secret", "roles": bson.A{"readWrite"}})
}

func (d *deployment) hosts() string {
	var addrs []string
	for _, m := range d.members {
		addrs = append(addrs, m.Addr())
	}
	return strings.Join(addrs, ",")
}

// url returns the store's URL. It has a query, so that parameters can be appended.
func (d *deployment) url() string { return "mongodb://app:secret@" + d.hosts() + "/shop?appName=test" }

// urlOf returns a URL for one member only.
func (d *deployment) urlOf(member int) string {
	return "mongodb://app:secret@" + d.members[member].Addr() + "/shop?directConnection=true"
}

func (d *deployment) connect(url string, opts ...*options.ClientOptions) *mongo.Client {
	d.t.Helper()
	client, err := mongo.Connect(append(opts, options.Client().ApplyURI(url))...)
	must(d.t, err)
	d.t.Cleanup(func() { disconnect(client) })
	return client
}

func disconnect(client *mongo.Client) {
	ctx, cancel := context.WithTimeout(context.Background(), 100*time.Millisecond)
	defer cancel()
	_ = client.Disconnect(ctx)
}

func run(client *mongo.Client, database, name string, target any, fields bson.M) error {
	cmd := bson.D{{Key: name, Value: target}}
	for key, value := range fields {
		cmd = append(cmd, bson.E{Key: key, Value: value})
	}
	ctx, cancel := context.WithTimeout(context.Background(), testserver.WaitTimeout)
	defer cancel()
	return client.Database(database).RunCommand(ctx, cmd).Err()
}

// run runs a command on the store's database as the administrator. It may be called from any goroutine.
func (d *deployment) run(name string, target any, fields bson.M) {
	d.t.Helper()
	if err := run(d.admin, "shop", name, target, fields); err != nil {
		d.t.Errorf("%s: %v", name, err)
	}
}

func (d *deployment) collection(name string) *mongo.Collection {
	return d.admin.Database("shop").Collection(name)
}

// elect makes one of the candidates the primary. Only a member that has the latest writes can win.
func (d *deployment) elect(candidates ...int) {
	d.t.Helper()
	var refusal error
	err := testserver.WaitFor("an election", func() bool {
		for _, i := range candidates {
			if isPrimary(d.t, d.direct[i]) {
				return true
			}
			refusal = d.stepUp(i)
			if refusal == nil {
				break
			}
		}
		testserver.Sleep(200 * time.Millisecond)
		return false
	})
	if err != nil {
		d.t.Errorf("%v; the last attempt returned: %v", err, refusal)
	}
}

// stepUp calls an election in favor of one member. It logs in anew, because MongoDB 6.0 can log out the connections
// that are open while the member rolls back.
func (d *deployment) stepUp(member int) error {
	client := d.connect("mongodb://root:root@" + d.members[member].Addr() + "/?directConnection=true")
	defer disconnect(client)
	return run(client, "admin", "replSetStepUp", 1, nil)
}

func (d *deployment) pause() (resume func()) { return pause(d.members...) }

func pause(members ...*mongotest.Server) (resume func()) {
	var resumes []func()
	for _, m := range members {
		resumes = append(resumes, m.Pause())
	}
	return sync.OnceFunc(func() {
		for _, resume := range resumes {
			resume()
		}
	})
}

// restart kills all members and starts them again.
func (d *deployment) restart() {
	for _, m := range d.members {
		m.Kill()
	}
	d.start(d.members...)
	if len(d.members) > 1 {
		d.elect(0, 1, 2) // the first member may have lost its last writes, and can catch up only from a primary
		d.elect(0)
	}
}

func (d *deployment) start(members ...*mongotest.Server) {
	var wg sync.WaitGroup
	for _, m := range members {
		wg.Go(func() {
			if err := m.Start(); err != nil {
				d.t.Error(err)
			}
		})
	}
	wg.Wait()
}

// openStore opens a store that is closed when the test ends.
func openStore(t testing.TB, url string) driver.Store {
	t.Helper()
	var s driver.Store
	must(t, storetest.Retry(t, func() (err error) {
		s, err = mongolock.OpenStore(t.Context(), url)
		return err
	}))
	t.Cleanup(func() { _ = s.Close() })
	return s
}

func request(name string) *driver.Request {
	return &driver.Request{Name: name, Owner: driver.NewOwner(), Label: "test", Limit: 1, TTL: time.Hour}
}

// wantRefusedCrowdIfLong repeats a refusal in a crowd, in a long run only: the callers retry for about 15 seconds.
func wantRefusedCrowdIfLong(t *testing.T, s driver.Store, want error) {
	t.Helper()
	if tier.IsLong() {
		storetest.WantRefusedCrowd(t, s, want)
	}
}
