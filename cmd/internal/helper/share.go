package helper

// This file lets the application's client objects share a [client]. An application may then create one for each request
// and never close it, without using up the store's connections.

import (
	"context"
	"slices"
	"time"

	"github.com/holdfast-go/holdfast/driver/retry"
	"github.com/holdfast-go/holdfast/internal/wire"
)

const (
	// closeGracePeriod is how long "close" lets a client object's work release its locks, as Go's client does.
	closeGracePeriod = 3 * time.Second

	closePollInterval = 10 * time.Millisecond
)

// A clientKey is equal for the client objects that can share a client.
type clientKey struct {
	url, prefix, label, accessToken, defaultAccessToken string

	timeout wire.Millis
	owner   int64 // the number of a client object that cannot share; otherwise 0
}

// keyOf returns the key for the message "open".
func keyOf(o *request) clientKey {
	key := clientKey{
		url: o.URL, prefix: o.Prefix, label: o.Label, accessToken: o.AccessToken, defaultAccessToken: o.DefaultAccessToken,
		timeout: o.Timeout,
	}
	// Each fake is a store of its own, and the error for bad settings must reach only those who have them.
	if o.Fake || o.invalid != nil || o.Protocol != protocolVersion {
		key.owner = o.Client
	}
	return key
}

// addUser performs "open".
func (s *session) addUser(r *request) {
	r.invalid = r.validate()
	key := keyOf(r)
	c := s.clients[key]
	if c == nil {
		c = newClient(s, r)
		s.clients[key] = c
	}
	s.clientOf[r.Client] = c
	c.users = append(c.users, r.Client)
	c.newestUser.Store(r.Client)
}

// removeUser performs "close". It ends the calls of that client object, and closes c if it has no other user.
func (c *client) removeUser(r *request) {
	s := c.session
	delete(s.clientOf, r.Client)
	c.users = slices.DeleteFunc(c.users, func(user int64) bool { return user == r.Client })
	wasLast := len(c.users) == 0
	if wasLast {
		delete(s.clients, keyOf(c.settings))
	} else {
		c.newestUser.Store(c.users[len(c.users)-1])
	}

	subcalls := s.subcallsOf(r.Client)
	for _, sub := range subcalls {
		sub.cancelWait()
	}
	s.busy.Go(func() {
		s.awaitEnd(subcalls)
		for _, sub := range subcalls {
			sub.abandon()
		}
		if wasLast {
			c.close()
		}
		s.out.send(&event{Event: "done", ID: r.ID})
	})
}

// subcallsOf returns the subcalls of the client object with the given number.
func (s *session) subcallsOf(user int64) (subcalls []*subcall) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, sub := range s.subcalls {
		if sub.call.request.Client == user {
			subcalls = append(subcalls, sub)
		}
	}
	return subcalls
}

// awaitEnd blocks until all of the subcalls are done, or for closeGracePeriod.
func (s *session) awaitEnd(subcalls []*subcall) {
	isOpen := func(sub *subcall) bool { return s.find(sub.id) != nil }
	// The end of the input does not cut this short, because an "end" may already be on its way to the store.
	ctx, cancel := context.WithTimeout(context.Background(), closeGracePeriod)
	defer cancel()
	for slices.ContainsFunc(subcalls, isOpen) && ctx.Err() == nil {
		retry.Sleep(ctx, closePollInterval)
	}
}
