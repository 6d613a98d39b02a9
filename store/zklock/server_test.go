package zklock_test

import (
	"context"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/testserver"
	"github.com/holdfast-go/holdfast/internal/testserver/certtest"
	"github.com/holdfast-go/holdfast/internal/testserver/zktest"
	"github.com/holdfast-go/holdfast/store/zklock"
)

func openClient(t *testing.T, url string, o *holdfast.Options) *holdfast.Client {
	t.Helper()
	c, err := zklock.Open(t.Context(), url, o)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() })
	return c
}

// A holder and a waiter go on when the leader of three servers is killed, which cuts all connections.
func TestEnsemble(t *testing.T) {
	servers, err := zktest.StartEnsemble()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(servers.Remove)
	a, b := openClient(t, servers.URL(), nil), openClient(t, servers.URL(), nil)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	held, err := a.Acquire(ctx, "job")
	if err != nil {
		t.Fatal(err)
	}
	waited := make(chan *holdfast.Lease, 1)
	go func() {
		lease, err := b.Acquire(ctx, "job")
		if err != nil {
			t.Error(err)
		}
		waited <- lease
	}()
	leader, _, err := servers.Leader()
	if err != nil {
		t.Fatal(err)
	}
	leader.Kill()
	err = held.Renew(ctx)
	for errors.Is(err, holdfast.ErrUnavailable) && driver.SleepJitter(ctx, 20*time.Millisecond) {
		err = held.Renew(ctx)
	}
	if err = errors.Join(err, held.Release()); err != nil {
		t.Fatalf("renewal and release after the leader was killed: %v", err)
	}
	if next := <-waited; next != nil && next.Token() <= held.Token() {
		t.Errorf("token %d after %d", next.Token(), held.Token())
	}
}

// The nodes of a user are his alone.
func TestLogin(t *testing.T) {
	s := start(t)
	file := filepath.Join(t.TempDir(), "password")
	if err := os.WriteFile(file, []byte("p:w\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	a := openClient(t, "zookeeper://ann:p%3Aw@"+s.Addr()+"/deep/down", nil)
	b := openClient(t, "zookeeper://ann@"+s.Addr()+"/deep/down?password_file="+file, nil)
	if _, err := a.Acquire(t.Context(), "job"); err != nil {
		t.Fatal(err)
	}
	if _, err := b.Acquire(t.Context(), "job", holdfast.Wait(0)); !errors.Is(err, holdfast.ErrHeld) {
		t.Errorf("the same user: %v, want %v", err, holdfast.ErrHeld)
	}
	for _, user := range []string{"", "ann:other@"} {
		_, err := zklock.OpenStore(t.Context(), "zookeeper://"+user+s.Addr()+"/deep/down", 0)
		if err == nil || !strings.Contains(err.Error(), "no permission") {
			t.Errorf("user %q: %v", user, err)
		}
	}
}

func TestTLS(t *testing.T) {
	ca, err := certtest.New(t.TempDir(), "server", "client")
	if err != nil {
		t.Fatal(err)
	}
	s, err := zktest.Start(
		"-Dzookeeper.serverCnxnFactory=org.apache.zookeeper.server.NettyServerCnxnFactory",
		"-Dzookeeper.ssl.keyStore.location="+javaKey(t, ca, "server"), "-Dzookeeper.ssl.keyStore.type=PEM",
		"-Dzookeeper.ssl.trustStore.location="+ca.File("ca.crt"), "-Dzookeeper.ssl.trustStore.type=PEM")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(s.Remove)
	port := testserver.FreePort()
	config, err := os.OpenFile(filepath.Join(s.Dir, "zoo.cfg"), os.O_APPEND|os.O_WRONLY, 0)
	if err != nil {
		t.Fatal(err)
	}
	_, err = fmt.Fprintf(config, "secureClientPort=%d\n", port)
	err = errors.Join(err, config.Close(), s.Restart(), testserver.WaitFor("the port for TLS is open", func() bool {
		conn, err := (&net.Dialer{}).DialContext(t.Context(), "tcp", testserver.Addr(port))
		return err == nil && conn.Close() == nil
	}))
	if err != nil {
		t.Fatal(err)
	}
	url := fmt.Sprintf("zookeepers://%s?ca=%s", testserver.Addr(port), ca.File("ca.crt"))
	if _, err := zklock.OpenStore(t.Context(), url, 0); !errors.Is(err, holdfast.ErrUnavailable) {
		t.Errorf("without a certificate: %v, want %v", err, holdfast.ErrUnavailable)
	}
	c := openClient(t, url+"&cert="+ca.File("client.crt")+"&key="+ca.File("client.key"), nil)
	if err := c.Do(t.Context(), "job", func(context.Context) error { return nil }); err != nil {
		t.Error(err)
	}
}

// javaKey writes a certificate and its key in one file of the form that ZooKeeper reads.
func javaKey(t *testing.T, ca *certtest.Authority, name string) string {
	t.Helper()
	text, err := os.ReadFile(ca.File(name + ".key"))
	if err != nil {
		t.Fatal(err)
	}
	block, _ := pem.Decode(text)
	key, err := x509.ParseECPrivateKey(block.Bytes)
	if err != nil {
		t.Fatal(err)
	}
	der, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		t.Fatal(err)
	}
	cert, err := os.ReadFile(ca.File(name + ".crt"))
	file := ca.File(name + ".pem")
	text = append(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der}), cert...)
	if err = errors.Join(err, os.WriteFile(file, text, 0o600)); err != nil {
		t.Fatal(err)
	}
	return file
}

func TestOpenTellsWhatIsWrong(t *testing.T) {
	s := start(t)
	for url, want := range map[string]string{
		"zookeeper://ann:secret@h:x/a//b?chroot=c": `host 1 is missing, or not HOST or HOST:PORT; ` +
			`the path has an empty part, . or ..; unknown parameter "chroot"`,
		"zookeeper://" + testserver.Addr(testserver.FreePort()): "connection refused",
	} {
		_, err := zklock.OpenStore(t.Context(), url, 0)
		if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "secret") {
			t.Errorf("%s: %v, want %s", url, err, want)
		}
	}
	// The servers allow two minutes, of which the holder may trust 90 s.
	c := openClient(t, s.URL(), &holdfast.Options{TTL: time.Hour})
	_, err := c.Acquire(t.Context(), "job")
	if !errors.Is(err, holdfast.ErrInvalid) || !strings.Contains(err.Error(), "1m30s") {
		t.Errorf("a TTL that the servers do not allow: %v", err)
	}
}

func BenchmarkPair(b *testing.B) {
	s, err := zktest.Start()
	if err != nil {
		b.Fatal(err)
	}
	defer s.Remove()
	c, err := zklock.Open(b.Context(), s.URL(), nil)
	if err != nil {
		b.Fatal(err)
	}
	defer c.Close()
	for b.Loop() {
		lease, err := c.Acquire(b.Context(), "job")
		if err != nil {
			b.Fatal(err)
		}
		if err := lease.Release(); err != nil {
			b.Fatal(err)
		}
	}
}
