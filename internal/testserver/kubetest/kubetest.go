// Package kubetest runs a Kubernetes API server and its etcd for tests. There are no controllers and no nodes.
//
// Starting a server takes several seconds of CPU time, so share one and give each test its own namespace.
package kubetest

import (
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"

	"github.com/holdfast-go/holdfast/internal/testserver"
	"github.com/holdfast-go/holdfast/internal/testserver/certtest"
	"github.com/holdfast-go/holdfast/internal/testserver/etcdtest"
)

// group installs the server.
const group testserver.Group = "kubernetes"

// Version is the Kubernetes release that the tests run.
const Version = "1.34"

// adminToken is the bearer token of a cluster administrator.
const adminToken = "admin"

// Server is a running API server. Kill, Pause and Restart leave its etcd running.
type Server struct {
	*testserver.Server

	Admin *User // may do anything; its namespace is "default"
	User  *User // has only [Verbs] on the Leases of the namespace "default"

	etcd *etcdtest.Cluster
}

// Start starts a server with the given additional flags and waits until it is ready.
func Start(args ...string) (*Server, error) {
	server, err := testserver.NewServer("kubetest")
	if err != nil {
		return nil, err
	}
	s := &Server{Server: server}
	if err := s.start(args); err != nil {
		s.Close()
		return nil, err
	}
	return s, nil
}

func (s *Server) start(args []string) error {
	command, err := Prepare(s.Dir)
	if err != nil {
		return err
	}
	if s.etcd, err = etcdtest.Start(1); err != nil {
		return err
	}
	s.Command = func() *exec.Cmd {
		cmd := exec.Command(command[0], command[1:]...)
		cmd.Args = append(cmd.Args, "--etcd-servers=http://"+s.etcd.Nodes[0].Addr(),
			"--bind-address=127.0.0.1", fmt.Sprint("--secure-port=", s.Port))
		cmd.Args = append(cmd.Args, args...)
		return cmd
	}
	s.Ready = func() bool {
		if s.Admin == nil || s.Admin.Addr != s.Addr() {
			admin, adminErr := NewAdmin(s.Dir, s.Addr())
			if adminErr != nil {
				return false
			}
			s.Admin = admin
		}
		return s.Admin.ServerReady()
	}
	if err := s.Start(); err != nil {
		return err
	}
	s.User, err = s.Admin.AddUser("default", "holdfast", Verbs...)
	return err
}

// URL returns a store URL with the credentials of s.User.
func (s *Server) URL() string { return s.User.URL() }

// Close kills the server and its etcd, and removes their data.
func (s *Server) Close() {
	s.Server.Close()
	if s.etcd != nil {
		s.etcd.Close()
	}
}

// Prepare writes keys and certificates to dir and returns the command line of an API server that uses them. The
// caller adds --etcd-servers, --bind-address and --secure-port.
func Prepare(dir string) ([]string, error) {
	binary, err := group.Tool("kubernetes-" + Version + "/bin/kube-apiserver")
	if err != nil {
		return nil, err
	}
	file := func(name string) string { return filepath.Join(dir, name) }
	_, err = certtest.New(dir, "server", "accounts")
	err = errors.Join(err, os.WriteFile(file("tokens.csv"), []byte(adminToken+",admin,1,system:masters\n"), 0o600))
	return []string{
		binary, "--advertise-address=127.0.0.1", "--endpoint-reconciler-type=none",
		"--tls-cert-file=" + file("server.crt"), "--tls-private-key-file=" + file("server.key"),
		"--token-auth-file=" + file("tokens.csv"), "--authorization-mode=RBAC",
		"--service-account-key-file=" + file("accounts.crt"), "--service-account-signing-key-file=" + file("accounts.key"),
		"--service-account-issuer=https://127.0.0.1", "--service-cluster-ip-range=10.0.0.0/24",
	}, err
}

// NewAdmin returns the administrator of the server at addr, whose files [Prepare] wrote to dir.
func NewAdmin(dir, addr string) (*User, error) {
	u := &User{Addr: addr, CAFile: filepath.Join(dir, "ca.crt"), Namespace: "default", Name: "admin", Token: adminToken}
	transport, err := newTransport(u.CAFile)
	if err != nil {
		return nil, err
	}
	u.Client = &http.Client{Transport: transport, Timeout: testserver.WaitTimeout}
	return u.Via(addr)
}
