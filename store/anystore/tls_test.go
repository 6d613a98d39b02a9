package anystore_test

import (
	"errors"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/netcall"
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver/certtest"
	"github.com/holdfast-go/holdfast/internal/fixtures/tier"
	"github.com/holdfast-go/holdfast/internal/format"
	"github.com/holdfast-go/holdfast/store/anystore"
)

// A protection is what a client demands of a server before it logs in.
type protection string

const (
	invalid     protection = "an invalid URL"
	plainText   protection = "plain text"
	optionalTLS protection = "unverified TLS if the server offers it"
	unverified  protection = "unverified TLS"
	chain       protection = "a verified chain"
	hostName    protection = "a verified chain and host name"
)

// In a spelling's URL, $ADDR is $HOST:$PORT, $CA is a private authority's file, and $CERT and $KEY are the client's.
type spelling struct {
	want protection
	url  string
}

// spellings lists the ways to ask for TLS, apart from those of commonSpellings. None may verify less than the driver
// that it was written for, which the comments name. If we cannot do what that driver would, the URL is invalid.
var spellings = []spelling{
	// PostgreSQL: libpq, which is also behind psycopg.
	{optionalTLS, "postgres://app:pw@$ADDR/shop"},
	{plainText, "postgres://app:pw@$ADDR/shop?sslmode=disable"},
	{plainText, "postgres://app:pw@$ADDR/shop?sslmode=allow"},
	{optionalTLS, "postgres://app:pw@$ADDR/shop?sslmode=prefer"},
	{unverified, "postgres://app:pw@$ADDR/shop?sslmode=require"},
	{unverified, "postgres://app:pw@$ADDR/shop?sslmode=require&sslnegotiation=direct"},
	{chain, "postgres://app:pw@$ADDR/shop?sslmode=require&sslrootcert=$CA"},
	{hostName, "postgres://app:pw@$ADDR/shop?sslmode=verify-ca"},
	{chain, "postgres://app:pw@$ADDR/shop?sslmode=verify-ca&sslrootcert=$CA"},
	{hostName, "postgres://app:pw@$ADDR/shop?sslmode=verify-full"},
	{hostName, "postgres://app:pw@$ADDR/shop?sslmode=verify-full&sslrootcert=$CA"},
	{hostName, "postgres://app:pw@$ADDR/shop?sslrootcert=system"},
	{hostName, "postgres://app:pw@$ADDR/shop?sslrootcert=$CA"},
	{optionalTLS, "postgresql+psycopg://app:pw@$ADDR/shop"},
	{unverified, "postgresql+psycopg2://app:pw@$ADDR/shop?sslmode=require"},
	{optionalTLS, "postgresql+pg8000://app:pw@$ADDR/shop"},
	{optionalTLS, "host=$HOST port=$PORT user=app"},
	{hostName, "host=$HOST port=$PORT user=app sslmode=verify-full"},
	{hostName, "host=$HOST port=$PORT user=app ssl=true"},
	{unverified, "host=$HOST port=$PORT user=app sslmode = require ssl=true"},

	// PostgreSQL: node-postgres 8. It takes prefer, require and verify-ca for verify-full, but the scheme is libpq's.
	{hostName, "postgres://app:pw@$ADDR/shop?ssl=true"},
	{hostName, "postgres://app:pw@$ADDR/shop?ssl=1"},
	{hostName, "postgres://app:pw@$ADDR/shop?ssl=true&sslrootcert=$CA"},
	{plainText, "postgres://app:pw@$ADDR/shop?ssl=0"},
	{unverified, "postgres://app:pw@$ADDR/shop?ssl=no-verify"},
	{unverified, "postgres://app:pw@$ADDR/shop?sslmode=no-verify"},
	{unverified, "postgres://app:pw@$ADDR/shop?sslmode=require&uselibpqcompat=true"},
	{hostName, "postgres://app:pw@$ADDR/shop?sslmode=verify-full&ssl=true"},
	{hostName, "postgres://app:pw@$ADDR/shop?sslmode=verify-full&ssl=1"},
	{hostName, "postgres://app:pw@$ADDR/shop?ssl=true&sslmode=verify-full"},
	{unverified, "postgres://app:pw@$ADDR/shop?ssl=true&sslmode=no-verify"},
	{unverified, "postgres://app:pw@$ADDR/shop?ssl=1&sslmode=require"},
	{hostName, "postgres://app:pw@$ADDR/shop?ssl=true&sslmode="},
	{hostName, "postgres://app:pw@$ADDR/shop?ssl=true&ssl=true"},
	{hostName, "postgres://app:pw@$ADDR/shop?sslmode=verify-full&ssl=true&ssl=true"},
	{hostName, "postgres://app:pw@$ADDR/shop?ssl=true "},

	// PostgreSQL: pgJDBC 42.7.
	{optionalTLS, "jdbc:postgresql://$ADDR/shop?user=app"},
	{plainText, "jdbc:postgresql://$ADDR/shop?user=app&ssl=false"},
	{hostName, "jdbc:postgresql://$ADDR/shop?user=app&ssl=true"},
	{hostName, "jdbc:postgresql://$ADDR/shop?user=app&ssl=TRUE"},
	{hostName, "jdbc:postgresql://$ADDR/shop?user=app&sslmode=verify-full&ssl=true"},
	{chain, "jdbc:postgresql://$ADDR/shop?user=app&sslmode=verify-ca&ssl=true&sslrootcert=$CA"},
	{unverified, "jdbc:postgresql://$ADDR/shop?user=app&sslmode=require"},
	{unverified, "jdbc:postgresql://$ADDR/shop?user=app&sslmode=require&ssl=true"},
	{unverified, "jdbc:postgresql://$ADDR/shop?user=app&ssl=true&sslmode=require"},
	{optionalTLS, "jdbc:postgresql://$ADDR/shop?user=app&sslmode=prefer&ssl=true"},
	{optionalTLS, "jdbc:postgresql://$ADDR/shop?user=app&ssl=true&sslmode=prefer"},
	{invalid, "jdbc:postgresql://$ADDR/shop?user=app&sslmode=disable&ssl=true"},
	{invalid, "jdbc:postgresql://$ADDR/shop?user=app&ssl=true&sslmode=disable"},
	{invalid, "jdbc:postgresql://$ADDR/shop?user=app&sslmode=verify-full&ssl=false"},
	{invalid, "jdbc:postgresql://$ADDR/shop?user=app&ssl"},
	{invalid, "jdbc:postgresql://$ADDR/shop?user=app&ssl="},
	{invalid, "jdbc:postgresql://$ADDR/shop?user=app&ssl=true&sslfactory=org.postgresql.ssl.NonValidatingFactory"},

	// PostgreSQL: asyncpg, and Prisma.
	{optionalTLS, "postgresql+asyncpg://app:pw@$ADDR/shop"},
	{plainText, "postgresql+asyncpg://app:pw@$ADDR/shop?ssl=disable"},
	{plainText, "postgresql+asyncpg://app:pw@$ADDR/shop?ssl=allow"},
	{optionalTLS, "postgresql+asyncpg://app:pw@$ADDR/shop?ssl=prefer"},
	{unverified, "postgresql+asyncpg://app:pw@$ADDR/shop?ssl=require"},
	{hostName, "postgresql+asyncpg://app:pw@$ADDR/shop?ssl=verify-ca"},
	{hostName, "postgresql+asyncpg://app:pw@$ADDR/shop?ssl=verify-full"},
	{invalid, "postgres://app:pw@$ADDR/shop?sslmode=require&sslaccept=strict"},
	{invalid, "postgres://app:pw@$ADDR/shop?ssl=true&tls=false"},

	// MySQL: the mysql client, and other spellings of its modes.
	{optionalTLS, "mysql://app:pw@$ADDR/shop"},
	{plainText, "mysql://app:pw@$ADDR/shop?ssl-mode=DISABLED"},
	{optionalTLS, "mysql://app:pw@$ADDR/shop?ssl-mode=PREFERRED"},
	{unverified, "mysql://app:pw@$ADDR/shop?ssl-mode=REQUIRED"},
	{chain, "mysql://app:pw@$ADDR/shop?ssl-mode=VERIFY_CA&ssl-ca=$CA"},
	{hostName, "mysql://app:pw@$ADDR/shop?ssl-mode=VERIFY_IDENTITY"},
	{chain, "mysql://app:pw@$ADDR/shop?ssl-ca=$CA"},
	{unverified, "mysql://app:pw@$ADDR/shop?ssl-cert=$CERT&ssl-key=$KEY"},
	{plainText, "mysql://app:pw@$ADDR/shop?sslmode=disable"},
	{optionalTLS, "mysql://app:pw@$ADDR/shop?sslmode=prefer"},
	{unverified, "mysql://app:pw@$ADDR/shop?sslmode=require"},
	{chain, "mysql://app:pw@$ADDR/shop?sslmode=verify-ca"},
	{hostName, "mysql://app:pw@$ADDR/shop?sslmode=verify-full"},
	{hostName, "mysqls://app:pw@$ADDR/shop"},
	{hostName, "mysqls://app:pw@$ADDR/shop?tls=preferred"},
	{optionalTLS, "mariadb://app:pw@$ADDR/shop"},
	{hostName, "mariadbs://app:pw@$ADDR/shop"},

	// MySQL: go-sql-driver/mysql.
	{optionalTLS, "app:pw@tcp($ADDR)/shop"},
	{plainText, "app:pw@tcp($ADDR)/shop?tls=0"},
	{optionalTLS, "app:pw@tcp($ADDR)/shop?tls=preferred"},
	{unverified, "app:pw@tcp($ADDR)/shop?tls=skip-verify"},
	{hostName, "app:pw@tcp($ADDR)/shop?tls=true"},
	{hostName, "app:pw@tcp($ADDR)/shop?tls=1"},
	{hostName, "app:pw@tcp($ADDR)/shop?tls=true&allowFallbackToPlaintext=true"},
	{invalid, "app:pw@tcp($ADDR)/shop?tls=custom"},

	// MySQL: Connector/J.
	{optionalTLS, "jdbc:mysql://$ADDR/shop?user=app"},
	{plainText, "jdbc:mysql://$ADDR/shop?user=app&useSSL=false"},
	{unverified, "jdbc:mysql://$ADDR/shop?user=app&useSSL=true"},
	{unverified, "jdbc:mysql://$ADDR/shop?user=app&useSSL=true&requireSSL=true"},
	{unverified, "jdbc:mysql://$ADDR/shop?user=app&requireSSL=true"},
	{unverified, "jdbc:mysql://$ADDR/shop?user=app&useSSL=true&verifyServerCertificate=false"},
	{chain, "jdbc:mysql://$ADDR/shop?user=app&useSSL=true&verifyServerCertificate=true"},
	{plainText, "jdbc:mysql://$ADDR/shop?user=app&sslMode=DISABLED"},
	{optionalTLS, "jdbc:mysql://$ADDR/shop?user=app&sslMode=PREFERRED"},
	{unverified, "jdbc:mysql://$ADDR/shop?user=app&sslMode=REQUIRED"},
	{chain, "jdbc:mysql://$ADDR/shop?user=app&sslMode=VERIFY_CA"},
	{hostName, "jdbc:mysql://$ADDR/shop?user=app&sslMode=VERIFY_IDENTITY"},
	{invalid, "jdbc:mysql://$ADDR/shop?user=app&sslMode=VERIFY_CA&trustCertificateKeyStoreUrl=file:store.jks"},

	// MySQL: MariaDB Connector/J 3.5, in which useSSL=true overrides sslMode.
	{optionalTLS, "jdbc:mariadb://$ADDR/shop?user=app"},
	{plainText, "jdbc:mariadb://$ADDR/shop?user=app&useSSL=false"},
	{hostName, "jdbc:mariadb://$ADDR/shop?user=app&useSSL=true"},
	{hostName, "jdbc:mariadb://$ADDR/shop?user=app&useSSL=true&verifyServerCertificate=false"},
	{hostName, "jdbc:mariadb://$ADDR/shop?user=app&useSSL=true&sslMode=trust"},
	{hostName, "jdbc:mariadb://$ADDR/shop?user=app&useSSL=true&ca=$CA"},
	{unverified, "jdbc:mariadb://$ADDR/shop?user=app&useSSL=true&tls=skip-verify"},
	{plainText, "jdbc:mariadb://$ADDR/shop?user=app&sslMode=disable"},
	{unverified, "jdbc:mariadb://$ADDR/shop?user=app&sslMode=trust"},
	{chain, "jdbc:mariadb://$ADDR/shop?user=app&sslMode=verify-ca"},
	{hostName, "jdbc:mariadb://$ADDR/shop?user=app&sslMode=verify-full"},
	{invalid, "jdbc:mariadb://$ADDR/shop?user=app&useSSL"},
	{invalid, "jdbc:mariadb://$ADDR/shop?user=app&useSsl=true"},
	{invalid, "jdbc:mariadb://$ADDR/shop?user=app&useSSL=true&trustServerCertificate=true"},
	{invalid, "jdbc:mariadb://$ADDR/shop?user=app&sslMode=verify-full&serverSslCert=$CA"},

	// MySQL: SQLAlchemy 2.1, whose drivers give the same parameters different meanings.
	{optionalTLS, "mysql+pymysql://app:pw@$ADDR/shop"},
	{hostName, "mysql+pymysql://app:pw@$ADDR/shop?ssl_ca=$CA"},
	{hostName, "mysql+pymysql://app:pw@$ADDR/shop?ssl_ca=$CA&ssl_cert=$CERT&ssl_key=$KEY"},
	{chain, "mysql+pymysql://app:pw@$ADDR/shop?ssl_ca=$CA&tls=verify-ca"},
	{chain, "mysql+pymysql://app:pw@$ADDR/shop?ssl_verify_cert=true"},
	{hostName, "mysql+pymysql://app:pw@$ADDR/shop?ssl_verify_identity=true"},
	{invalid, "mysql+pymysql://app:pw@$ADDR/shop?ssl_ca=$CA&ssl_check_hostname=false"},
	{hostName, "mysql+aiomysql://app:pw@$ADDR/shop?ssl_ca=$CA"},
	{hostName, "mysql+asyncmy://app:pw@$ADDR/shop?ssl_ca=$CA"},
	{chain, "mysql+mysqldb://app:pw@$ADDR/shop?ssl_ca=$CA"},
	{hostName, "mysql+mysqldb://app:pw@$ADDR/shop?ssl_mode=VERIFY_IDENTITY"},
	{chain, "mysql+mysqlconnector://app:pw@$ADDR/shop?ssl_ca=$CA&ssl_verify_cert=true"},
	{hostName, "mysql+mysqlconnector://app:pw@$ADDR/shop?ssl_ca=$CA&ssl_verify_identity=true"},
	{hostName, "mysql+mariadbconnector://app:pw@$ADDR/shop?ssl=true"},
	{chain, "mysql+mariadbconnector://app:pw@$ADDR/shop?ssl_ca=$CA"},
	{hostName, "mysql+mariadbconnector://app:pw@$ADDR/shop?ssl_ca=$CA&ssl_verify_cert=true"},
	{hostName, "mariadb+pymysql://app:pw@$ADDR/shop?ssl_ca=$CA"},
	{hostName, "mariadb+mariadbconnector://app:pw@$ADDR/shop?ssl_verify_cert=true"},

	// MySQL: Prisma, mysql2 for Node.js, and Rails.
	{unverified, "mysql://app:pw@$ADDR/shop?sslaccept=accept_invalid_certs"},
	{hostName, "mysql://app:pw@$ADDR/shop?sslaccept=strict"},
	{hostName, "mysql://app:pw@$ADDR/shop?sslaccept=strict&sslcert=$CA"},
	{chain, "mysql://app:pw@$ADDR/shop?sslcert=$CA"},
	{plainText, "mysql://app:pw@$ADDR/shop?ssl=false"},
	{hostName, "mysql://app:pw@$ADDR/shop?ssl=true"},
	{hostName, `mysql://app:pw@$ADDR/shop?ssl={"rejectUnauthorized":true}`},
	{unverified, `mysql://app:pw@$ADDR/shop?ssl={"rejectUnauthorized":false}`},
	{chain, "mysql2://app:pw@$ADDR/shop?sslca=$CA"},
	{hostName, "mysql2://app:pw@$ADDR/shop?sslca=$CA&sslcert=$CERT&sslkey=$KEY&ssl_mode=verify_identity"},
	{invalid, "mysql2://app:pw@$ADDR/shop?sslverify=true"},

	// Redis: the schemes, then redis-py, go-redis and Lettuce.
	{hostName, "rediss://$ADDR"},
	{hostName, "valkeys://$ADDR"},
	{hostName, "rediss+cluster://$ADDR"},
	{hostName, "rediss+sentinel://$ADDR/primary"},
	{invalid, "rediss+unix:///run/redis.sock"},
	{invalid, "rediss://$ADDR?tls=false"},
	{hostName, "redis://$ADDR?ssl=true"},
	{invalid, "redis://$ADDR?ssl_ca_certs=$CA"},
	{hostName, "rediss://$ADDR?ssl=false"},
	{hostName, "rediss://$ADDR?ssl_ca_certs=$CA&ssl_certfile=$CERT&ssl_keyfile=$KEY"},
	{hostName, "rediss://$ADDR?ssl_cert_reqs=required"},
	{hostName, "rediss://$ADDR?ssl_cert_reqs=optional"},
	{unverified, "rediss://$ADDR?ssl_cert_reqs=none"},
	{hostName, "rediss://$ADDR?ssl_cert_reqs=CERT_REQUIRED"},
	{hostName, "rediss://$ADDR?ssl_cert_reqs=CERT_OPTIONAL"},
	{unverified, "rediss://$ADDR?ssl_cert_reqs=CERT_NONE"},
	{hostName, "rediss://$ADDR?ssl_check_hostname=true"},
	{chain, "rediss://$ADDR?ssl_check_hostname=false"},
	{hostName, "rediss://$ADDR?skip_verify=false"},
	{unverified, "rediss://$ADDR?skip_verify=true"},
	{invalid, "rediss://$ADDR?verifyPeer=NONE"},

	// MongoDB. The scheme mongodb+srv needs DNS records, and is tested in package mongolock.
	{plainText, "mongodb://$ADDR/shop?ssl=false"},
	{hostName, "mongodb://$ADDR/shop?ssl=true"},
	{hostName, "mongodb://$ADDR/shop?TLS=true"},
	{hostName, "mongodb://$ADDR/shop?tlsCAFile=$CA"},
	{hostName, "mongodb://$ADDR/shop?ssl=true&sslCertificateAuthorityFile=$CA"},
	{hostName, "mongodb://$ADDR/shop?tls=true&tlsInsecure=false"},
	{unverified, "mongodb://$ADDR/shop?tls=true&tlsInsecure=true"},
	{unverified, "mongodb://$ADDR/shop?ssl=true&sslInsecure=true"},
	{invalid, "mongodb://$ADDR/shop?tls=true&tlsAllowInvalidCertificates=true"},
	{invalid, "mongodb://$ADDR/shop?tls=true&tlsAllowInvalidHostnames=true"},

	// etcd: etcdctl's endpoints and flags.
	{hostName, "etcds://$ADDR"},
	{plainText, "etcd://http://$ADDR"},
	{hostName, "etcd://https://$ADDR"},
	{hostName, "etcds://http://$ADDR"},
	{hostName, "etcd://https://$ADDR?cacert=$CA"},
	{hostName, "etcd://https://$ADDR?insecure-skip-tls-verify=false"},
	{unverified, "etcd://https://$ADDR?insecure-skip-tls-verify=true"},

	// S3.
	{plainText, "s3://key:secret@locks?region=us-east-1&endpoint=http://$ADDR"},
	{invalid, "s3://key:secret@locks?region=us-east-1&endpoint=http://$ADDR&tls=true"},
	{hostName, "s3://key:secret@locks?region=us-east-1&endpoint=https://$ADDR"},
	{hostName, "s3://key:secret@locks?region=us-east-1&endpoint=https://$ADDR&ca=$CA"},
	{hostName, "s3://key:secret@locks?region=us-east-1&endpoint=https://$ADDR&tls=false"},
	{chain, "s3://key:secret@locks?region=us-east-1&endpoint=https://$ADDR&tls=verify-ca"},
	{unverified, "s3://key:secret@locks?region=us-east-1&endpoint=https://$ADDR&tls=skip-verify"},

	// Kubernetes. The test puts the text after the scheme into the cluster's entry in a kubeconfig.
	{plainText, "kubernetes://server: 'http://$ADDR'"},
	{hostName, "kubernetes://server: 'https://$ADDR'"},
	{hostName, "kubernetes://server: 'https://$ADDR', certificate-authority: '$CA'"},
	{unverified, "kubernetes://server: 'https://$ADDR', insecure-skip-tls-verify: true"},

	// The stores that have only the common parameters.
	{hostName, "zks://$ADDR"},
	{hostName, "zookeepers://$ADDR"},
	{hostName, "hazelcasts://$ADDR"},
	{hostName, "memcaches://$ADDR"},
	{hostName, "memcacheds://$ADDR"},
	{hostName, "holdfasts://$ADDR"},
	{hostName, "redlocks://$ADDR,$HOST:$PORT2,$HOST:$PORT3"},
}

// commonSpellings returns the parameters that all stores share, on each store that has not been listed with them.
func commonSpellings() (all []spelling) {
	for _, scheme := range []string{
		"postgres", "mysql", "redis", "mongodb", "etcd", "zk", "hazelcast", "memcached", "holdfast",
	} {
		base := scheme + "://$ADDR"
		if scheme == "postgres" || scheme == "mysql" {
			base = scheme + "://app@$ADDR/shop"
		} else {
			all = append(all, spelling{plainText, base})
		}
		all = append(all,
			spelling{plainText, base + "?tls=false"},
			spelling{unverified, base + "?tls=skip-verify"},
			spelling{chain, base + "?tls=verify-ca&ca=$CA"},
			spelling{hostName, base + "?tls=verify-full"},
			spelling{hostName, base + "?tls=true&ca=$CA&cert=$CERT&key=$KEY"},
		)
	}
	return all
}

func TestWhatEachSpellingOfTLSVerifies(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	privateCA, err := certtest.New(t.TempDir(), "server", "client")
	storetest.Must(t, err)
	stranger, err := certtest.New(t.TempDir())
	storetest.Must(t, err)

	// Some clients keep trying after a rejection, so more cases must run at once than t.Parallel allows. If all of them
	// did, their handshakes would time out on a busy machine, and so would the retries.
	slots := make(chan struct{}, 16)
	var wg sync.WaitGroup
	for _, s := range slices.Concat(spellings, commonSpellings()) {
		slots <- struct{}{}
		wg.Go(func() {
			defer func() { <-slots }()
			t.Run(s.url, func(t *testing.T) {
				c := &tlsClient{T: t, template: s.url, privateCA: privateCA}
				if got := c.protection(stranger); got != s.want {
					t.Errorf("got %s, want %s", got, s.want)
				}
			})
		})
	}
	wg.Wait()
}

// A tlsClient opens the URL of one spelling.
type tlsClient struct {
	*testing.T
	template  string
	privateCA *certtest.Authority
}

// optOut matches the advice on how to do without verification.
var optOut = regexp.MustCompile(`(tls=skip-verify|sslmode=require|insecure-skip-tls-verify).* to skip verification`)

// protection finds out which impostors the client falls for.
func (c *tlsClient) protection(stranger *certtest.Authority) protection {
	const rightName, wrongName = "127.0.0.1", "localhost"
	trusted := publicCA
	if strings.Contains(c.template, "$CA") {
		trusted = c.privateCA
	}

	encrypted, err := c.connect(rightName, stranger, "ca") // which is self-signed
	switch {
	case errors.Is(err, driver.ErrInvalid):
		return invalid
	case err == nil && !encrypted:
		return plainText
	case err == nil && c.fallsBack():
		return optionalTLS
	case err == nil:
		return unverified
	case !optOut.MatchString(err.Error()):
		c.Errorf("the error does not say how to opt out: %v", err)
	}
	if c.fallsBack() {
		c.Error("the client verifies certificates, but logs in to a server that has none")
	}
	if _, err := c.connect(wrongName, trusted, "server"); err == nil {
		return chain
	}
	if _, err := c.connect(rightName, trusted, "server"); err != nil {
		c.Errorf("the client rejects the genuine server: %v", err)
	}
	return hostName
}

// fallsBack reports whether the client logs in to a server without TLS. Only the SQL protocols negotiate that.
func (c *tlsClient) fallsBack() bool {
	if !regexp.MustCompile(`^(postgres|mysql|mariadb)`).MatchString(format.StoreScheme(c.template)) {
		return false
	}
	_, err := c.connect("127.0.0.1", nil, "")
	return err == nil
}

// connect points the client at a server with the named certificate of ca. It returns the error with which the client
// refuses to log in, or else reports whether it would have used TLS.
func (c *tlsClient) connect(host string, ca *certtest.Authority, name string) (encrypted bool, err error) {
	server := newImpostor(c.T, format.StoreScheme(c.template), ca, name)
	// MongoDB's driver reports a rejection only at its deadline, so the first is short. On a busy machine, any client may
	// time out before it has decided.
	timeout := time.Second
	storetest.WaitFor(c.T, "the client to accept or reject the server", func() bool {
		encrypted, err = c.attempt(host, server, timeout)
		timeout *= 2
		return err == nil || errors.Is(err, driver.ErrInvalid) || errors.Is(err, driver.ErrDenied)
	})
	return encrypted, err
}

func (c *tlsClient) attempt(host string, server *impostor, timeout time.Duration) (encrypted bool, _ error) {
	ctx, cancel := netcall.WithTimeout(c.Context(), timeout)
	defer cancel()
	rawURL := c.expand(host, func() string { return server.listen(ctx, c.T) })
	failed := make(chan error, 1)
	go func() {
		_, err := anystore.OpenStore(ctx, rawURL, 0) // an impostor never responds, so this cannot succeed
		failed <- err
	}()
	select {
	case encrypted := <-server.fooled:
		return encrypted, nil
	case err := <-failed:
		return false, err
	}
}

// expand returns the URL with its variables replaced. It calls listen for each port.
func (c *tlsClient) expand(host string, listen func() (port string)) string {
	files := map[string]string{"CA": "ca.crt", "CERT": "client.crt", "KEY": "client.key"}
	expanded := os.Expand(strings.ReplaceAll(c.template, "$ADDR", "$HOST:$PORT"), func(variable string) string {
		switch {
		case variable == "HOST":
			return host
		case strings.HasPrefix(variable, "PORT"):
			return listen()
		}
		return filepath.ToSlash(c.privateCA.File(files[variable]))
	})
	cluster, ok := strings.CutPrefix(expanded, "kubernetes://")
	if !ok {
		return expanded
	}
	const kubeconfig = "{current-context: c, contexts: [{name: c, context: {cluster: c}}], " +
		"clusters: [{name: c, cluster: {%s}}]}"
	path := filepath.Join(c.TempDir(), "kubeconfig")
	storetest.Must(c.T, os.WriteFile(path, fmt.Appendf(nil, kubeconfig, cluster), 0o600))
	return "kubernetes://?namespace=shop&kubeconfig=" + url.QueryEscape(path)
}
