package redistest

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/holdfast-go/holdfast/internal/testserver"
)

// MasterName is the name under which sentinels monitor the primary.
const MasterName = "main"

// SentinelGroup is a primary and two replicas, monitored by three sentinels.
type SentinelGroup struct {
	Servers   []*Server // the first is the initial primary
	Sentinels []*Server
	tls       *TLS
}

// StartSentinelGroup starts a group whose sentinels detect a failure after two seconds. It uses TLS unless t is nil.
// The arguments are passed to the primary and the replicas.
func StartSentinelGroup(t *TLS, args ...string) (*SentinelGroup, error) {
	g := &SentinelGroup{tls: t}
	if err := g.start(args); err != nil {
		g.Close()
		return nil, err
	}
	return g, nil
}

func (g *SentinelGroup) start(args []string) error {
	primary, err := StartTLS(g.tls, args...)
	if err != nil {
		return err
	}
	g.Servers = append(g.Servers, primary)
	for range 2 {
		s, err := startReplica(g.tls, primary, args)
		if err != nil {
			return err
		}
		g.Servers = append(g.Servers, s)
	}
	for range 3 {
		s, err := StartSentinel(g.tls, primary)
		if err != nil {
			return err
		}
		g.Sentinels = append(g.Sentinels, s)
	}
	return testserver.WaitFor("the sentinels to discover each other and the replicas", func() bool {
		for _, s := range g.Sentinels {
			quorum, _ := s.Do("SENTINEL", "CKQUORUM", MasterName)
			replicas, _ := s.Do("SENTINEL", "REPLICAS", MasterName)
			if !strings.HasPrefix(quorum, "OK 3 usable") || strings.Count(replicas, "master-link-status\nok") != 2 {
				return false
			}
		}
		return true
	})
}

// StartSentinel starts one sentinel for primary, with additional lines of configuration. It uses TLS unless t is nil.
func StartSentinel(t *TLS, primary *Server, config ...string) (*Server, error) {
	monitor := fmt.Sprintf("sentinel monitor %[1]s 127.0.0.1 %[2]d 2\n"+
		"sentinel down-after-milliseconds %[1]s 2000\nsentinel failover-timeout %[1]s 4000\n", MasterName, primary.peerPort())
	return start(t, monitor+strings.Join(config, "\n")+"\n", []string{"--sentinel"})
}

// Primary returns the primary according to the last sentinel, or nil if that sentinel does not respond.
func (g *SentinelGroup) Primary() *Server {
	addr, _ := g.Sentinels[len(g.Sentinels)-1].Do("SENTINEL", "GET-MASTER-ADDR-BY-NAME", MasterName)
	for _, s := range g.Servers {
		if addr == "127.0.0.1\n"+strconv.Itoa(s.peerPort()) {
			return s
		}
	}
	return nil
}

// URL returns the store URL.
func (g *SentinelGroup) URL() string {
	scheme := "redis"
	if g.tls != nil {
		scheme = "rediss"
	}
	return scheme + "+sentinel://" + hostList(g.Sentinels) + "/" + MasterName
}

// Close kills all servers and removes their data.
func (g *SentinelGroup) Close() {
	for _, s := range slices.Concat(g.Sentinels, g.Servers) {
		s.Close()
	}
}
