package embedded

import (
	"context"
	"log/slog"
	"slices"

	"go.etcd.io/etcd/server/v3/etcdserver/api/membership"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/server"
)

// join blocks until a member without a Raft log can safely start etcd.
//
// Such a member cannot tell a first start from a lost disk. After a lost disk it must neither vote under its old ID,
// having forgotten the writes it acknowledged, nor form a second cluster. So a cluster is formed only when every member
// reports that it is new. In any other case, the member waits for the leader to add it under a new ID.
func (s *Store) join(ctx context.Context) error {
	slog.Info("the data directory is new; waiting for all members to start, or for a majority to admit this one")
	for {
		statuses := s.peers.poll(ctx)
		id := *s.identity.Load()
		if founders := findFounders(statuses); len(id.Founders) == 0 && len(founders) > 0 {
			id.Founders = founders
			if err := id.save(&s.config); err != nil {
				return err
			}
			s.identity.Store(&id)
		}
		if slices.Contains(id.Founders, id.Incarnation) || id.isReplacement() && admitted(&id, statuses) {
			return nil
		}
		if !driver.SleepJitter(ctx, pollInterval/2) {
			return ctx.Err()
		}
	}
}

// findFounders returns the founders of the existing cluster, or of a new one if every member is new. It returns nil if
// that depends on a member that did not respond.
func findFounders(statuses []status) []incarnation {
	var founders []incarnation
	for _, st := range statuses {
		if len(st.Founders) > 0 {
			return st.Founders
		}
		if st.err == nil {
			founders = append(founders, st.Incarnation)
		}
	}
	if len(founders) < len(statuses) {
		return nil
	}
	return founders
}

// admitted reports whether a majority is running and every running member knows the replacement. etcd may fetch the
// member list from any of them.
func admitted(id *identity, statuses []status) bool {
	running := 0
	for _, st := range statuses {
		if len(st.Members) == 0 {
			continue
		}
		if len(st.Members) != len(statuses) || !slices.Contains(st.Members, id.Incarnation.ID) {
			return false
		}
		running++
	}
	return running > len(statuses)/2
}

// checkPeers refreshes the members' statuses. On the leader, it also admits a waiting replacement.
func (s *Store) checkPeers(ctx context.Context) error {
	etcd, founders := s.etcd.Load(), s.identity.Load().Founders
	for _, st := range s.peers.poll(ctx) {
		id := st.Incarnation.ID
		waiting := st.isReplacement() && len(st.Members) == 0 && !etcd.IsMemberExist(id) && !etcd.IsIDRemoved(uint64(id))
		if waiting && slices.Equal(st.Founders, founders) && etcd.Leader() == etcd.MemberID() {
			return s.replace(ctx, &st.identity)
		}
	}
	return nil
}

// replace removes a member's previous incarnation, if it is still present, and adds the new one.
func (s *Store) replace(ctx context.Context, id *identity) error {
	etcd, urls := s.etcd.Load(), []string{raftURL(id.Self)}
	for _, old := range etcd.Cluster().Members() {
		if slices.Equal(old.PeerURLs, urls) && old.ID != id.Incarnation.ID {
			if _, err := etcd.RemoveMember(ctx, uint64(old.ID)); err != nil {
				return err
			}
		}
	}
	member := membership.Member{ID: id.Incarnation.ID, RaftAttributes: membership.RaftAttributes{PeerURLs: urls}}
	if _, err := etcd.AddMember(ctx, member); err != nil {
		return err
	}
	slog.Warn("replaced a member that lost its data", "member", id.Self)
	return nil
}

// status returns what this member reports to its peers.
func (s *Store) status(ctx context.Context) status {
	st := status{identity: *s.identity.Load()}
	etcd := s.etcd.Load()
	if etcd == nil {
		st.Problem = "waiting to join the cluster"
		return st
	}
	for _, m := range etcd.Cluster().Members() {
		st.Members = append(st.Members, m.ID)
	}
	ctx, cancel := context.WithTimeout(ctx, pollTimeout/2)
	defer cancel()
	if etcd.Lead() == 0 || etcd.LinearizableReadNotify(ctx) != nil {
		st.Problem = "not in sync with a majority"
		return st
	}
	st.Leader = etcd.Leader() == etcd.MemberID()
	if alarms := etcd.Alarms(); len(alarms) > 0 {
		st.Problem = "etcd alarm " + alarms[0].Alarm.String()
	}
	return st
}

// Members returns the cluster's members as of the latest poll. It must not be called on a standalone store.
func (s *Store) Members() []server.Member {
	var members []server.Member
	for i, st := range *s.peers.latest.Load() {
		peer := s.config.Peers[i]
		members = append(members, server.Member{
			Name: hostOf(peer), Address: peer, Self: peer == s.config.Self,
			Leader: st.Leader, Healthy: st.Problem == "", Problem: st.Problem,
		})
	}
	return members
}
