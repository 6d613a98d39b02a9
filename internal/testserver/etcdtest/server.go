// Package etcdtest runs etcd clusters for tests, on free loopback ports and in temporary directories.
package etcdtest

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/holdfast-go/holdfast/internal/testserver"
)

// group installs the server.
const group testserver.Group = "etcd"

// Version is the etcd release that the tests run.
const Version = "3.6.16"

// Cluster is an etcd cluster with one or more members.
type Cluster struct {
	Nodes []*Node

	binary string
}

// Start starts a cluster of the given size and waits until it is healthy. The args are passed to every member. If they
// include --cert-file=PATH, the members also serve TLS on [Node.TLSAddr].
func Start(size int, args ...string) (*Cluster, error) {
	binary, err := group.Tool("etcd-v" + Version)
	if err != nil {
		return nil, err
	}
	for range 3 { // another process may take one of the ports first
		c := &Cluster{binary: binary}
		if err = c.addNodes(size, args); err == nil {
			err = c.Start()
		}
		if err == nil {
			return c, nil
		}
		c.Close()
	}
	return nil, err
}

func (c *Cluster) addNodes(size int, args []string) error {
	if size == 1 {
		// A single member cannot miss a heartbeat, so it can use short timeouts and start quickly.
		args = append([]string{"--heartbeat-interval=10", "--election-timeout=100"}, args...)
	}
	for i := range size {
		server, err := testserver.NewServer("etcdtest")
		if err != nil {
			return err
		}
		n := &Node{Server: server, name: fmt.Sprint("node", i), peerURL: "http://" + testserver.Addr(testserver.FreePort())}
		n.Port = testserver.FreePort()
		clientURLs := "http://" + n.Addr() + ",unix://" + n.Socket()
		if slices.ContainsFunc(args, func(arg string) bool { return strings.HasPrefix(arg, "--cert-file=") }) {
			n.TLSAddr = testserver.Addr(testserver.FreePort())
			clientURLs += ",https://" + n.TLSAddr
		}
		n.Ready = func() bool { return n.pageContains("/health", `"true"`) }
		n.Command = func() *exec.Cmd {
			return exec.Command(c.binary, slices.Concat(c.memberFlags(n), []string{
				"--log-level=error", "--listen-peer-urls=" + n.peerURL,
				"--listen-client-urls=" + clientURLs, "--advertise-client-urls=http://" + n.Addr(),
			}, args)...)
		}
		c.Nodes = append(c.Nodes, n)
	}
	return nil
}

// memberFlags returns the flags that identify n to both the server and the restore command.
func (c *Cluster) memberFlags(n *Node) []string {
	peers := make([]string, len(c.Nodes))
	for i, peer := range c.Nodes {
		peers[i] = peer.name + "=" + peer.peerURL
	}
	return []string{
		"--name=" + n.name, "--data-dir=" + n.dataDir(),
		"--initial-advertise-peer-urls=" + n.peerURL, "--initial-cluster=" + strings.Join(peers, ","),
	}
}

// Start starts the members that are not running and waits until all are healthy.
func (c *Cluster) Start() error {
	for _, n := range c.Nodes {
		if err := n.Process.Start(n.Command()); err != nil {
			return err
		}
	}
	for _, n := range c.Nodes {
		if err := n.WaitReady(n.Ready); err != nil {
			return err
		}
	}
	return nil
}

// Kill kills all members.
func (c *Cluster) Kill() {
	for _, n := range c.Nodes {
		n.Kill()
	}
}

// Restart kills all members and starts them again with their data.
func (c *Cluster) Restart() error {
	c.Kill()
	return c.Start()
}

// Restore kills all members and starts them again from a snapshot file. The args are passed to
// "etcdutl snapshot restore".
func (c *Cluster) Restore(snapshot string, args ...string) error {
	c.Kill()
	for _, n := range c.Nodes {
		if err := os.RemoveAll(n.dataDir()); err != nil {
			return err
		}
		cmd := exec.Command(c.binary, slices.Concat([]string{"snapshot", "restore", snapshot}, c.memberFlags(n), args)...)
		if output, err := cmd.CombinedOutput(); err != nil {
			return fmt.Errorf("restore %s: %w: %s", n.name, err, output)
		}
	}
	return c.Start()
}

// Close kills all members and removes their data.
func (c *Cluster) Close() {
	for _, n := range c.Nodes {
		n.Close()
	}
}

// URL returns a store URL that lists all members.
func (c *Cluster) URL() string {
	hosts := make([]string, len(c.Nodes))
	for i, n := range c.Nodes {
		hosts[i] = n.Addr()
	}
	return "etcd://" + strings.Join(hosts, ",")
}

// Node is one member of a cluster.
type Node struct {
	*testserver.Server

	TLSAddr string // empty unless the cluster was started with a certificate

	name, peerURL string
}

// Socket returns the path of the Unix socket on which the member serves clients.
func (n *Node) Socket() string { return filepath.Join(n.Dir, "socket") }

func (n *Node) dataDir() string { return filepath.Join(n.Dir, "data") }

// IsLeader reports whether the member responds and considers itself the leader.
func (n *Node) IsLeader() bool { return n.pageContains("/metrics", "\netcd_server_is_leader 1") }

func (n *Node) pageContains(path, text string) bool {
	body, err := n.Get(path)
	return err == nil && strings.Contains(body, text)
}

// Get returns the body of one of the member's HTTP endpoints, such as /version. It times out after a second.
func (n *Node) Get(path string) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+n.Addr()+path, http.NoBody)
	if err != nil {
		return "", err
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return "", err
	}
	defer response.Body.Close() //nolint:errcheck // read-only
	body, err := io.ReadAll(response.Body)
	return string(body), err
}
