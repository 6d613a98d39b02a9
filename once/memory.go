package once

import (
	"context"
	"maps"
	"sync"
	"time"
)

// NewMemoryStore keeps results in this process, for tests.
func NewMemoryStore() ResultStore { return &memory{texts: map[string]entry{}} }

type memory struct {
	mu    sync.Mutex
	texts map[string]entry
}

type entry struct {
	text  string
	until time.Time
}

func (m *memory) Load(_ context.Context, key string) (string, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.texts[key].text, nil
}

func (m *memory) Swap(_ context.Context, key, old, text string, keep time.Duration) (bool, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.texts[key].text != old {
		return false, nil
	}
	e := entry{text, time.Now().Add(keep)}
	m.texts[key] = e
	time.AfterFunc(keep, func() {
		m.mu.Lock()
		defer m.mu.Unlock()
		if m.texts[key] == e {
			delete(m.texts, key)
		}
	})
	return true, nil
}

func (m *memory) Kept(_ context.Context, yield func(key, text string, left time.Duration) bool) error {
	m.mu.Lock()
	all := maps.Clone(m.texts)
	m.mu.Unlock()
	for key, e := range all {
		if !yield(key, e.text, time.Until(e.until)) {
			break
		}
	}
	return nil
}
