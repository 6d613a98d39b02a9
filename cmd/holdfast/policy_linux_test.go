//go:build integration

package main

import (
	"crypto/tls"
	"crypto/x509"
	"io"
	"log"
	"maps"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"
	"go.mongodb.org/mongo-driver/v2/mongo/options"

	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver/certtest"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver/etcdtest"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver/hazelcasttest"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver/kubetest"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver/memcachedtest"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver/mongotest"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver/mysqltest"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver/pgtest"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver/redistest"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver/s3test"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver/zktest"
	"github.com/holdfast-go/holdfast/server"
	"github.com/holdfast-go/holdfast/store/anystore"
	"github.com/holdfast-go/holdfast/store/memlock"
)

// securedStores starts each kind of server so that it requires TLS, a client certificate and a password or token.
var securedStores = map[string]func(*env, *certtest.Authority) []policyURLs{
	"etcd":       secureEtcd,
	"hazelcast":  secureHazelcast,
	"holdfast":   secureDaemon,
	"kubernetes": secureKubernetes,
	"mariadb":    secureMariaDB,
	"memcached":  secureMemcached,
	"mongodb":    secureMongoDB,
	"mysql":      secureMySQL,
	"postgres":   securePostgres,
	"redis":      secureRedis,
	"redlock":    secureRedlock,
	"s3":         secureS3,
	"zookeeper":  secureZooKeeper,
}

// policyURLs contains a URL for a healthy server, and variants of it that each have one fault.
type policyURLs struct {
	name string

	valid      string
	validError string // what the valid URL reports after it has logged in, if the server cannot grant locks

	untrustedServer, noClientCertificate, wrongSecret string
	refusedConnection                                 string

	addrs            []string // of the servers, if they get a client certificate from cert= and key=
	discoversServers bool     // the client connects to other addresses than the URL's
	briefIdleParam   string   // makes idle connections expire after 100 ms, except those that monitor the servers
}

// Only an outage is retried at startup or justifies a fallback. A mistake in the credentials would never heal, so
// every job would run without its lock.
func TestErrorPolicy(t *testing.T) {
	t.Parallel()
	for name, start := range securedStores {
		t.Run(name, func(t *testing.T) {
			e := newFileEnv(t)
			ca, err := certtest.New(t.TempDir(), "server", "client")
			must(t, err)
			must(t, ca.IssueExpired("expired"))
			must(t, ca.IssueFromPredecessor("superseded"))
			for _, urls := range start(e, ca) {
				t.Run(urls.name, func(t *testing.T) {
					e := &env{t, e.store, e.dir}
					testErrorPolicy(e, &urls)
					testClientCertificates(e, &urls, ca)
				})
			}
		})
	}
}

func testErrorPolicy(e *env, urls *policyURLs) {
	const ran = "the command ran"
	run := func(e *env, url string, flags ...string) *process {
		return e.start(slices.Concat([]string{"run", "--store", url}, flags, []string{"job", "--", "echo", ran})...)
	}
	if urls.validError == "" {
		run(e, urls.valid, "--wait", "40s").wantExit(0, ran)
	} else {
		run(e, urls.valid, "--wait", "40s").wantExit(64, urls.validError)
	}
	waiter := run(e, urls.refusedConnection)
	failOpen := run(e, urls.refusedConnection, "--fail-open")
	fallback := run(e, urls.refusedConnection, "--fallback", e.store)

	for fault, url := range map[string]string{
		"untrusted server":      urls.untrustedServer,
		"no client certificate": urls.noClientCertificate,
		"wrong secret":          urls.wrongSecret,
	} {
		e.Run(fault, func(t *testing.T) {
			for _, flag := range []string{"--wait=4s", "--fail-open", "--fallback=" + e.store} {
				out := run(&env{t, e.store, e.dir}, url, flag).wantExit(69)
				if strings.Contains(out, ran) || strings.Contains(out, "retrying") {
					t.Errorf("with %s, the error is not permanent: %s", flag, out)
				}
			}
		})
	}
	waiter.waitForOutput("retrying")
	failOpen.wantExit(0, "running WITHOUT the lock job", ran)
	fallback.wantExit(0, "using the fallback store for job", ran)
}

func TestErrorPolicyCoversEveryScheme(t *testing.T) {
	local := []string{"file", "memory"}
	synonyms := []string{"memcache", "mysql2", "postgresql", "unix", "valkey", "zk"}
	covered := slices.Concat(slices.Collect(maps.Keys(securedStores)), local, synonyms)
	for _, scheme := range anystore.Schemes() {
		if !slices.Contains(covered, scheme) {
			t.Errorf("securedStores lacks %s://", scheme)
		}
	}
}

// The secured servers accept the user "locker" with this password.
const lockerPassword = "s3cret"

// securedURLs returns the variants of format, in which SECRET stands for the password and HOSTS for the addresses. The
// format ends where another parameter can follow.
func securedURLs(name, format string, ca *certtest.Authority, addrs ...string) policyURLs {
	var closedPorts []string
	for i := range addrs {
		closedPorts = append(closedPorts, testserver.Addr(i+1))
	}
	url := func(secret string, addrs []string, params string) string {
		return strings.NewReplacer("SECRET", secret, "HOSTS", strings.Join(addrs, ",")).Replace(format) + "tls=true" + params
	}
	trust := "&ca=" + ca.File("ca.crt")
	identity := "&cert=" + ca.File("client.crt") + "&key=" + ca.File("client.key")
	return policyURLs{
		name:                name,
		addrs:               addrs,
		valid:               url(lockerPassword, addrs, trust+identity),
		untrustedServer:     url(lockerPassword, addrs, identity),
		noClientCertificate: url(lockerPassword, addrs, trust),
		wrongSecret:         url("wrong", addrs, trust+identity),
		refusedConnection:   url(lockerPassword, closedPorts, trust+identity),
	}
}

func readFile(e *env, path string) []byte {
	data, err := os.ReadFile(path)
	must(e.T, err)
	return data
}

func mutualTLS(e *env, ca *certtest.Authority) *tls.Config {
	pair, err := tls.LoadX509KeyPair(ca.File("server.crt"), ca.File("server.key"))
	must(e.T, err)
	clients := x509.NewCertPool()
	clients.AppendCertsFromPEM(readFile(e, ca.File("ca.crt")))
	return &tls.Config{
		Certificates: []tls.Certificate{pair}, ClientCAs: clients, ClientAuth: tls.RequireAndVerifyClientCert,
	}
}

func redisTLS(ca *certtest.Authority) *redistest.TLS {
	return &redistest.TLS{Cert: ca.File("server.crt"), Key: ca.File("server.key"), CA: ca.File("ca.crt")}
}

func startSecuredRedis(e *env, ca *certtest.Authority, args ...string) *redistest.Server {
	s, err := redistest.StartTLS(redisTLS(ca), args...)
	must(e.T, err)
	e.Cleanup(s.Close)
	_, err = s.Do("ACL", "SETUSER", "locker", "on", ">"+lockerPassword, "~*", "&*", "+@all")
	must(e.T, err)
	return s
}

func secureRedis(e *env, ca *certtest.Authority) []policyURLs {
	primary := startSecuredRedis(e, ca)
	sentinel, err := redistest.StartSentinel(redisTLS(ca), primary)
	must(e.T, err)
	e.Cleanup(sentinel.Close)
	shard := startSecuredRedis(e, ca,
		"--cluster-enabled", "yes", "--tls-cluster", "yes", "--cluster-announce-ip", "127.0.0.1")
	_, err = shard.Do("CLUSTER", "ADDSLOTSRANGE", "0", "16383")
	must(e.T, err)
	urls := []policyURLs{
		securedURLs("standalone", "rediss://locker:SECRET@HOSTS?", ca, primary.TLSAddr()),
		securedURLs("sentinel", "rediss+sentinel://locker:SECRET@HOSTS/"+redistest.MasterName+"?", ca, sentinel.TLSAddr()),
		securedURLs("cluster", "rediss+cluster://locker:SECRET@HOSTS?", ca, shard.TLSAddr()),
	}
	urls[1].discoversServers = true
	urls[2].discoversServers = true
	return urls
}

func secureRedlock(e *env, ca *certtest.Authority) []policyURLs {
	var addrs []string
	for range 3 {
		addrs = append(addrs, startSecuredRedis(e, ca).TLSAddr())
	}
	return []policyURLs{securedURLs("quorum", "redlocks://locker:SECRET@HOSTS?", ca, addrs...)}
}

func secureEtcd(e *env, ca *certtest.Authority) []policyURLs {
	cluster, err := etcdtest.Start(1, "--bcrypt-cost=4", "--client-cert-auth", "--trusted-ca-file="+ca.File("ca.crt"),
		"--cert-file="+ca.File("server.crt"), "--key-file="+ca.File("server.key"))
	must(e.T, err)
	e.Cleanup(cluster.Close)
	admin, err := clientv3.NewFromURL(cluster.Nodes[0].Addr())
	must(e.T, err)
	defer admin.Close()
	_, err = admin.UserAdd(e.Context(), "root", lockerPassword)
	must(e.T, err)
	_, err = admin.UserGrantRole(e.Context(), "root", "root")
	must(e.T, err)
	_, err = admin.AuthEnable(e.Context())
	must(e.T, err)
	return []policyURLs{securedURLs("standalone", "etcds://root:SECRET@HOSTS?", ca, cluster.Nodes[0].TLSAddr)}
}

// ZooKeeper accepts any password, but the valid URL has by then created the root node for its own user alone.
func secureZooKeeper(e *env, ca *certtest.Authority) []policyURLs {
	keyStore := filepath.Join(e.dir, "server.pem")
	keyAndCertificate := slices.Concat(readFile(e, ca.File("server.key")), readFile(e, ca.File("server.crt")))
	must(e.T, os.WriteFile(keyStore, keyAndCertificate, 0o600))
	s, err := zktest.New()
	must(e.T, err)
	e.Cleanup(s.Close)
	port := testserver.FreePort()
	s.Config = []string{
		"secureClientPort=" + strconv.Itoa(port), "secureClientPortAddress=127.0.0.1",
		"serverCnxnFactory=org.apache.zookeeper.server.NettyServerCnxnFactory",
		"ssl.keyStore.location=" + keyStore, "ssl.keyStore.type=PEM",
		"ssl.trustStore.location=" + ca.File("ca.crt"), "ssl.trustStore.type=PEM",
	}
	must(e.T, s.Start())
	urls := securedURLs("standalone", "zookeepers://locker:SECRET@HOSTS/locks?", ca, testserver.Addr(port))
	// The owner of the root node is also known by its certificate.
	urls.wrongSecret = strings.ReplaceAll(urls.wrongSecret, ca.File("client"), ca.File("server"))
	return []policyURLs{urls}
}

// The open-source edition of Hazelcast has no TLS, so a proxy adds it. The cluster name serves as the password.
func secureHazelcast(e *env, ca *certtest.Authority) []policyURLs {
	cluster, err := hazelcasttest.StartWithoutCP() // the CP Subsystem would take three JVMs
	must(e.T, err)
	e.Cleanup(cluster.Close)
	urls := securedURLs("proxy", "hazelcasts://HOSTS/locks?", ca, startTLSProxy(e, ca, cluster[0].Addr()))
	urls.wrongSecret = strings.Replace(urls.valid, "/locks?", "/wrong?", 1)
	urls.validError = "cp-member-count"
	return []policyURLs{urls}
}

// MinIO cannot insist on a client certificate, so a proxy does.
func secureS3(e *env, ca *certtest.Authority) []policyURLs {
	minio, err := s3test.Start()
	must(e.T, err)
	e.Cleanup(minio.Close)
	format := "s3://" + s3test.RootKey + ":SECRET@" + s3test.Bucket + "?endpoint=https://HOSTS&"
	urls := securedURLs("proxy", format, ca, startTLSProxy(e, ca, minio.Addr()))
	// MinIO needs a longer secret than the other servers have.
	for _, url := range []*string{&urls.valid, &urls.untrustedServer, &urls.noClientCertificate} {
		*url = strings.Replace(*url, lockerPassword, s3test.RootSecret, 1)
	}
	return []policyURLs{urls}
}

// startTLSProxy returns the address of a proxy for target that requires TLS and a client certificate.
func startTLSProxy(e *env, ca *certtest.Authority, target string) string {
	return storetest.NewTLSRelay(e.T, target, mutualTLS(e, ca)).Addr()
}

func secureMemcached(e *env, ca *certtest.Authority) []policyURLs {
	users := filepath.Join(e.dir, "users")
	must(e.T, os.WriteFile(users, []byte("locker:"+lockerPassword+"\n"), 0o600))
	s, err := memcachedtest.Start("-Y", users, "-Z", "-o", "ssl_verify_mode=2,ssl_ca_cert="+ca.File("ca.crt")+
		",ssl_chain_cert="+ca.File("server.crt")+",ssl_key="+ca.File("server.key"))
	must(e.T, err)
	e.Cleanup(s.Close)
	return []policyURLs{securedURLs("standalone", "memcacheds://locker:SECRET@HOSTS?grace=0&", ca, s.Addr())}
}

func secureMongoDB(e *env, ca *certtest.Authority) []policyURLs {
	keyFile := filepath.Join(e.dir, "server.pem")
	keyAndCertificate := slices.Concat(readFile(e, ca.File("server.key")), readFile(e, ca.File("server.crt")))
	must(e.T, os.WriteFile(keyFile, keyAndCertificate, 0o600))
	// A plain connection creates the user. The server still requires a certificate of every TLS client.
	s, err := mongotest.Start("--auth", "--tlsMode=preferTLS", "--tlsCertificateKeyFile", keyFile,
		"--tlsCAFile", ca.File("ca.crt"))
	must(e.T, err)
	e.Cleanup(s.Close)
	client, err := mongo.Connect(options.Client().ApplyURI(s.URL()))
	must(e.T, err)
	defer client.Disconnect(e.Context())
	must(e.T, client.Database("admin").RunCommand(e.Context(), bson.D{
		{Key: "createUser", Value: "locker"}, {Key: "pwd", Value: lockerPassword}, {Key: "roles", Value: bson.A{"root"}},
	}).Err())
	urls := securedURLs("standalone", "mongodb://locker:SECRET@HOSTS/?", ca, s.Addr())
	urls.briefIdleParam = "&maxIdleTimeMS=100"
	return []policyURLs{urls}
}

func secureMySQL(e *env, ca *certtest.Authority) []policyURLs {
	addr := startSecuredMySQL(e, ca, mysqltest.Start)
	var urls []policyURLs
	for _, mode := range []string{"lease", "session", "row"} {
		urls = append(urls, securedURLs(mode, "mysql://locker:SECRET@HOSTS/test?mode="+mode+"&", ca, addr))
	}
	return urls
}

func secureMariaDB(e *env, ca *certtest.Authority) []policyURLs {
	addr := startSecuredMySQL(e, ca, mysqltest.StartMariaDB)
	return []policyURLs{securedURLs("lease", "mariadb://locker:SECRET@HOSTS/test?", ca, addr)}
}

func startSecuredMySQL(e *env, ca *certtest.Authority, start func(...string) (*mysqltest.Server, error)) (addr string) {
	script := filepath.Join(e.dir, "init.sql")
	statements := "CREATE USER locker@'127.0.0.1' IDENTIFIED BY '" + lockerPassword + "' REQUIRE X509;\n" +
		"GRANT ALL ON *.* TO locker@'127.0.0.1';\n"
	must(e.T, os.WriteFile(script, []byte(statements), 0o600))
	s, err := start("--init-file="+script,
		"--ssl-ca="+ca.File("ca.crt"), "--ssl-cert="+ca.File("server.crt"), "--ssl-key="+ca.File("server.key"))
	must(e.T, err)
	e.Cleanup(s.Close)
	return s.Addr()
}

func securePostgres(e *env, ca *certtest.Authority) []policyURLs {
	s, err := pgtest.Start()
	must(e.T, err)
	e.Cleanup(s.Close)
	must(e.T, s.Run("psql", "-X", s.URL(), "-c", "CREATE ROLE locker SUPERUSER LOGIN PASSWORD '"+lockerPassword+"'",
		"-c", "ALTER SYSTEM SET ssl = on", "-c", "ALTER SYSTEM SET ssl_ca_file = 'ca.crt'"))
	files := map[string][]byte{"pg_hba.conf": []byte("hostssl all locker all scram-sha-256 clientcert=verify-ca\n")}
	for _, name := range []string{"ca.crt", "server.crt", "server.key"} {
		files[name] = readFile(e, ca.File(name))
	}
	for name, content := range files {
		path := filepath.Join(s.DataDir(), name)
		must(e.T, os.WriteFile(path, content, 0o600))
		if os.Getuid() == 0 {
			must(e.T, os.Chown(path, pgtest.UID, pgtest.UID))
		}
	}
	must(e.T, s.Restart())
	return []policyURLs{securedURLs("postgres", "postgres://locker:SECRET@HOSTS/postgres?", ca, s.Addr())}
}

func secureDaemon(e *env, ca *certtest.Authority) []policyURLs {
	secret, line, err := server.NewAccessToken("locker", server.RoleUser, "")
	must(e.T, err)
	tokens, err := server.ParseAccessTokens(line)
	must(e.T, err)
	daemon, err := server.New(memlock.New(), &server.Options{AccessTokens: tokens})
	must(e.T, err)
	listener := httptest.NewUnstartedServer(daemon.Handler())
	listener.TLS = mutualTLS(e, ca)
	listener.Config.ErrorLog = log.New(io.Discard, "", 0)
	listener.StartTLS()
	e.Cleanup(func() {
		daemon.Close()
		listener.Close()
	})
	urls := securedURLs("standalone", "holdfasts://:"+secret+"@HOSTS?", ca, listener.Listener.Addr().String())
	urls.wrongSecret = strings.Replace(urls.valid, secret, "wrong", 1)
	return []policyURLs{urls}
}

// An API server accepts a token in place of a client certificate, so the client without a certificate has neither.
func secureKubernetes(e *env, ca *certtest.Authority) []policyURLs {
	cluster, err := kubetest.Start()
	must(e.T, err)
	e.Cleanup(cluster.Close)
	variant := func(change func(*kubetest.User)) string {
		user := *cluster.User
		change(&user)
		configured, err := user.Via(user.Addr)
		must(e.T, err)
		return configured.URL()
	}
	return []policyURLs{{
		name:                "standalone",
		valid:               cluster.URL(),
		untrustedServer:     variant(func(u *kubetest.User) { u.CAFile = ca.File("ca.crt") }),
		noClientCertificate: variant(func(u *kubetest.User) { u.Token = "" }),
		wrongSecret:         variant(func(u *kubetest.User) { u.Token = "wrong" }),
		refusedConnection:   variant(func(u *kubetest.User) { u.Addr = testserver.Addr(1) }),
	}}
}

// A mounted secret lags behind the server, so the old password is rejected for a while.
func TestWaitersSurvivePasswordRotation(t *testing.T) {
	e, redis := newRedisEnv(t)
	file := filepath.Join(e.dir, "password")
	setPassword := func(password string) {
		_, err := redis.Do("ACL", "SETUSER", "locker", "on", "resetpass", ">"+password, "~*", "&*", "+@all")
		must(t, err)
	}
	setPassword("old")
	must(t, os.WriteFile(file, []byte("old"), 0o600))
	e.store = "redis://locker@" + redis.Addr() + "?password_file=" + file
	store, err := anystore.OpenStore(t.Context(), e.store, 0)
	must(t, err)
	defer store.Close()
	daemonURL := startDaemon(t, store, nil)

	leader := e.startCandidate(nil, reloadableService)
	leader.waitForOutput("leads")
	waiters := []*process{
		e.start("elect", "E", "--", "echo", "ran"),
		e.start("run", "--quiet", "--wait", "90s", "leader/E", "--", "echo", "ran"),
		e.start("run", "--fail-open", "--wait", "90s", "leader/E", "--", "echo", "ran"),
		e.start("run", "--fail-open", "--store", daemonURL, "leader/E", "--", "echo", "ran"),
	}
	e.waitForWaiters("leader/E", len(waiters))

	setPassword("new")
	_, err = redis.Do("CLIENT", "KILL", "USER", "locker")
	must(t, err)
	lag := time.After(11 * time.Second)
	for _, p := range waiters {
		p.waitForOutput("WRONGPASS")
	}
	<-lag
	must(t, os.WriteFile(file, []byte("new"), 0o600))

	e.waitForWaiters("leader/E", len(waiters))
	must(t, leader.Process.Signal(syscall.SIGTERM))
	if out := leader.wantExit(0); strings.Count(out, "leads") != 1 {
		t.Errorf("the leader lost its term: %s", out)
	}
	for _, p := range waiters {
		if out := p.wantExit(0, "ran\n"); strings.Contains(out, "WITHOUT") {
			t.Errorf("%q ran without the lock: %s", p.Args[1:], out)
		}
	}
}
