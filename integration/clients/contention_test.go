//go:build integration

package clients_test

import (
	"sync"
	"sync/atomic"
	"testing"
)

// Every language contends for one lock through both daemons. The lock protects a counter that is read and written in
// separate steps, so overlapping holders would lose an update.
func TestMixedLanguages(t *testing.T) {
	t.Parallel()
	const increments = 25
	s := newScenario(t, nil)
	var counter, lastToken, workers atomic.Uint64
	var started, finished sync.WaitGroup
	started.Add(2 * len(languages))
	for _, lang := range languages {
		for _, url := range []string{servers.first.url(), servers.second.url()} {
			finished.Go(func() {
				ready := sync.OnceFunc(started.Done)
				defer ready()
				t.Run(lang.name, func(t *testing.T) {
					d := startDriver(t, lang, fields{"urls": []string{url}})
					workers.Add(1)
					ready()
					started.Wait()
					for range increments {
						token := d.call(success, "acquire", s.lock).Token
						value := counter.Load()
						d.call(success, "check")
						counter.Store(value + 1)
						if previous := lastToken.Swap(token); token <= previous {
							t.Errorf("token = %d, want more than %d", token, previous)
						}
						d.call(success, "release")
					}
				})
			})
		}
	}
	finished.Wait()
	s.equal("counter", counter.Load(), workers.Load()*increments)
	s.expectContenders(0, 0)
}
