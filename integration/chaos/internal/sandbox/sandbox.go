//go:build linux

// Package sandbox simulates a network of hosts with Linux namespaces. It requires root, iproute2, nftables and
// /dev/net/tun.
//
// A sandbox is a child process with private PID, network, mount and IPC namespaces. It has no route to the outside and
// keeps its files in memory. When that process or its parent exits, the kernel removes everything in the sandbox, so
// sandboxes need no cleanup and any number can run at once.
package sandbox

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"syscall"

	"github.com/holdfast-go/holdfast/internal/fixtures/testserver"
)

// Directories inside a sandbox, shared by all of its hosts.
const (
	Dir    = "/run/data"
	LogDir = "/run/log"
	Tools  = "/run/tools" // the checkout's .tools directory, accessible to every user
)

// Command returns a command that runs the current executable in a new sandbox. The child must call [Init].
func Command(ctx context.Context, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, "/proc/self/exe", args...)
	cmd.SysProcAttr = &syscall.SysProcAttr{
		Cloneflags:   syscall.CLONE_NEWPID | syscall.CLONE_NEWNET | syscall.CLONE_NEWIPC,
		Unshareflags: syscall.CLONE_NEWNS, // unlike Cloneflags, this also stops mounts from propagating
		Pdeathsig:    syscall.SIGKILL,
		Setsid:       true, // where the scheduler groups by session, a busy sandbox then cannot starve the others
	}
	cmd.Env = append(os.Environ(), "HOLDFAST_SANDBOX=1")
	return cmd
}

// Inside reports whether this process was started by [Command].
func Inside() bool { return os.Getpid() == 1 && os.Getenv("HOLDFAST_SANDBOX") != "" }

// Network is a set of hosts on one bridge. The process that called [Init] can reach every host, even during a
// partition. Neither a Network nor its hosts are safe for concurrent use.
type Network struct {
	// Env holds additional "NAME=value" environment variables for the processes started by [Host.Start].
	Env []string

	hosts      []*Host
	delays     []delayLine
	floatingTo *Host // nil until Float is called
}

// Init mounts the sandbox's file systems and creates its bridge.
func Init() (*Network, error) {
	if !Inside() {
		return nil, errors.New("sandbox.Init called outside a sandbox")
	}
	tools, err := testserver.All.Tool("")
	if err != nil {
		return nil, err
	}
	syscall.Umask(0o022)
	return &Network{}, shell(`
		mount -n -t proc proc /proc
		mount -n -t tmpfs tmpfs /run
		mkdir "$2" "$3" "$4"
		mount --bind "$1" "$2"
		mount -t tmpfs tmpfs /dev/shm
		echo "127.0.0.1 localhost $(uname -n)" >/run/hosts
		mount --bind /run/hosts /etc/hosts
		ip link set lo up
		ip link add br0 address 02:00:00:00:00:01 up type bridge
		ip address add 192.0.2.254/24 dev br0
		nft 'add table bridge faults; add chain bridge faults partitions { type filter hook forward priority 0; }'`,
		tools, Tools, Dir, LogDir)
}

// AddHosts creates count hosts named prefix1, prefix2 and so on. The prefix may be up to 12 bytes long.
func (n *Network) AddHosts(prefix string, count int) ([]*Host, error) {
	hosts := make([]*Host, count)
	for i := range hosts {
		name := fmt.Sprint(prefix, i+1)
		h := &Host{Name: name, IP: fmt.Sprint("192.0.2.", len(n.hosts)+1), Dir: Dir + "/" + name, network: n}
		err := shell(`
			mkdir -m 777 "$3"
			ip netns add "$1"
			ip link add name "$1" master br0 up type veth peer name eth0 netns "$1"
			ip -n "$1" address add "$2/24" dev eth0
			ip -n "$1" link set eth0 up
			ip -n "$1" link set lo up`,
			h.Name, h.IP, h.Dir)
		if err == nil && n.floatingTo != nil {
			err = h.Run("nft", floatRule(n.floatingTo))
		}
		if err != nil {
			return nil, err
		}
		hosts[i] = h
		n.hosts = append(n.hosts, h)
	}
	return hosts, nil
}

// Hosts returns all hosts. The caller must not modify the result.
func (n *Network) Hosts() []*Host { return n.hosts }

// SetAlias makes name resolve to h, like a change to a DNS record. Existing connections are unaffected, and Go
// programs may keep using the previous address for up to 5 seconds.
func (n *Network) SetAlias(name string, h *Host) error {
	return shell(`
		others=$(grep -v " $1\$" /etc/hosts)
		printf '%s\n%-15s %s\n' "$others" "$2" "$1" 1<>/etc/hosts # readers must never see a truncated file`,
		name, h.IP)
}

// Drop silently discards packets sent from one group of hosts to another, in that direction only.
func (n *Network) Drop(from, to []*Host) error { return shell(`nft "$1"`, dropRule(from, to)) }

// Partition silently discards all packets between two groups of hosts.
func (n *Network) Partition(a, b []*Host) error {
	return shell(`nft "$1; $2"`, dropRule(a, b), dropRule(b, a))
}

// Refuse makes connections from one group of hosts to another fail at once, as with a load balancer that has no ready
// backend, so that clients get through promptly after [Network.Admit]. Existing connections stall. It outlasts Heal.
func (n *Network) Refuse(from, to []*Host) error { return changeRoutes("add", from, to) }

// Admit undoes [Network.Refuse].
func (n *Network) Admit(from, to []*Host) error { return changeRoutes("delete", from, to) }

func changeRoutes(verb string, from, to []*Host) error {
	var script strings.Builder
	for _, source := range from {
		for _, target := range to {
			fmt.Fprintln(&script, "ip -n", source.Name, "route", verb, "unreachable", target.IP)
		}
	}
	return shell(script.String())
}

// Heal ends all partitions and delays, and resumes all paused hosts.
func (n *Network) Heal() error {
	for _, h := range n.hosts {
		h.signalAll(syscall.SIGCONT)
	}
	return errors.Join(n.removeDelays(), shell("nft flush chain bridge faults partitions"))
}

func dropRule(from, to []*Host) string {
	return fmt.Sprintf("add rule bridge faults partitions ip saddr { %s } ip daddr { %s } drop", IPs(from), IPs(to))
}

// IPs returns the hosts' addresses, separated by commas.
func IPs(hosts []*Host) string {
	ips := make([]string, len(hosts))
	for i, h := range hosts {
		ips[i] = h.IP
	}
	return strings.Join(ips, ",")
}

// shell runs a script with args as its positional parameters, stopping at the first error.
func shell(script string, args ...string) error {
	return run(exec.Command("sh", append([]string{"-ec", script, "sh"}, args...)...))
}

func run(cmd *exec.Cmd) error {
	if output, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%v: %w: %s", cmd, err, output)
	}
	return nil
}
