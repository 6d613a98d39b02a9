//go:build linux

package topology

import (
	"errors"
	"fmt"
	"net/http"
	"os"
	"slices"

	"github.com/holdfast-go/holdfast/integration/chaos/internal/sandbox"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver/kubetest"
)

const (
	kubeconfig    = sandbox.Dir + "/kubeconfig"
	apiServerPort = ":6443"
)

// The load balancer leaves existing connections to a failed server open, so clients must abandon them on their own.
const kubernetesProxyConfig = `
listen apiservers
  mode tcp
  bind :6443
  timeout connect 1s
  timeout client 1h
  timeout server 1h
  timeout check 2s
  option redispatch 1
  option httpchk GET /readyz
  default-server check check-ssl verify none inter 1s fall 1 rise 1
`

func kubernetesTopology() Topology {
	return Topology{
		Name: "kubernetes", Burst: 4, Capacity: 60, Quorum: true, Faults: etcdTopology().Faults, New: newKubernetes,
	}
}

// kubernetes is a stacked control plane behind HAProxy: each host runs an etcd member and an API server that uses only
// that member. The leader is etcd's.
type kubernetes struct {
	etcd

	proxy     *sandbox.Host
	apiServer []string // the part of the command line that all hosts share
	admins    map[*sandbox.Host]*kubetest.User
	hasUser   bool
}

func newKubernetes(c Config) (Cluster, error) {
	hosts, hostsErr := c.Network.AddHosts("control", 3)
	proxies, proxyErr := c.Network.AddHosts("haproxy", 1)
	command, err := kubetest.Prepare(sandbox.Dir)
	if err := errors.Join(hostsErr, proxyErr, err); err != nil {
		return nil, err
	}
	k := &kubernetes{etcd: etcd{hosts}, proxy: proxies[0], apiServer: command, admins: map[*sandbox.Host]*kubetest.User{}}
	config := []byte(kubernetesProxyConfig)
	for _, h := range hosts {
		config = fmt.Appendf(config, "  server %s %s\n", h.Name, h.IP+apiServerPort)
		if k.admins[h], err = kubetest.NewAdmin(sandbox.Dir, h.IP+apiServerPort); err != nil {
			return nil, err
		}
	}
	return k, k.proxy.WriteFile("haproxy.cfg", string(config))
}

func (k *kubernetes) URL() string { return "kubernetes://?kubeconfig=" + kubeconfig }

func (k *kubernetes) apiServerCommand(h *sandbox.Host) []string {
	return slices.Concat(k.apiServer, []string{
		"--etcd-servers=" + k.clientURL(h), "--bind-address=" + h.IP,
		"--shutdown-send-retry-after", // otherwise open watches delay a shutdown by a minute
	})
}

func (k *kubernetes) Repair() error {
	if err := k.etcd.Repair(); err != nil {
		return err
	}
	err := k.start("kube-apiserver", k.apiServerCommand, func(h *sandbox.Host) error {
		return k.admins[h].Do(http.MethodGet, "/readyz", "", nil)
	})
	if err == nil && !k.hasUser {
		k.hasUser, err = true, k.addUser()
	}
	return errors.Join(err, k.proxy.Start("haproxy", "haproxy", "-db", "-n", "1000", "-f", "haproxy.cfg"))
}

// addUser writes the workers' kubeconfig, for a service account that has only the store's Role.
func (k *kubernetes) addUser() error {
	user, err := k.admins[k.servers[0]].AddUser("locks", "worker", kubetest.Verbs...)
	if err != nil {
		return err
	}
	if user, err = user.Via(k.proxy.IP + apiServerPort); err != nil {
		return err
	}
	return os.Rename(user.Kubeconfig, kubeconfig)
}
