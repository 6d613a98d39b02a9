package zktest

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"

	"github.com/holdfast-go/holdfast/internal/testserver"
)

// Ensemble is a group of replicated servers.
type Ensemble []*Server

// StartEnsemble starts three servers with the given additional JVM flags. They detect a failed peer after 4 seconds.
func StartEnsemble(jvmFlags ...string) (Ensemble, error) {
	var e Ensemble
	config := []string{"initLimit=50", "syncLimit=20"}
	for id := 1; id <= 3; id++ {
		s, err := New(jvmFlags...)
		if err == nil {
			e, s.Port = append(e, s), testserver.FreePort()
			err = os.WriteFile(filepath.Join(s.Dir, "myid"), []byte(strconv.Itoa(id)), 0o600)
		}
		if err != nil {
			e.Close()
			return nil, err
		}
		config = append(config, fmt.Sprintf("server.%d=127.0.0.1:%d:%d", id, testserver.FreePort(), testserver.FreePort()))
	}
	for _, s := range e {
		s.Config = config
	}
	if err := e.Start(); err != nil {
		e.Close()
		return nil, err
	}
	return e, nil
}

// Start starts any servers that are not running and waits until all have joined.
func (e Ensemble) Start() error {
	var wg sync.WaitGroup
	errs := make([]error, len(e))
	for i, s := range e {
		wg.Go(func() { errs[i] = s.Start() })
	}
	wg.Wait()
	if err := errors.Join(errs...); err != nil {
		return err
	}
	_, _, err := e.Leader()
	return err
}

// URL returns a store URL that lists all servers.
func (e Ensemble) URL() string {
	var addrs []string
	for _, s := range e {
		addrs = append(addrs, s.Addr())
	}
	return "zookeeper://" + strings.Join(addrs, ",") + "/holdfast"
}

// Leader waits until one server is the leader and all others are followers.
func (e Ensemble) Leader() (leader *Server, followers []*Server, err error) {
	err = testserver.WaitFor("all servers have joined the ensemble", func() bool {
		leader, followers = nil, nil
		for _, s := range e {
			switch s.Mode() {
			case "leader":
				leader = s
			case "follower":
				followers = append(followers, s)
			}
		}
		return leader != nil && len(followers) == len(e)-1
	})
	return leader, followers, err
}

// Close kills all servers and removes their data.
func (e Ensemble) Close() {
	for _, s := range e {
		s.Close()
	}
}
