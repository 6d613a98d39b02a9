package embedded

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"

	"github.com/holdfast-go/holdfast/driver/retry"
)

// checkNewPeers rejects a --peers that was changed to differ from the cluster by more than one member.
//
// A list that has not changed is accepted however stale it is. The cluster may have grown since this member was last
// started, and a crash must not keep it from coming back.
func (s *Store) checkNewPeers(ctx context.Context, id *identity) error {
	peers := s.config.Peers
	if slices.Equal(peers, id.Peers) || differByOne(peers, id.addresses()) {
		return nil
	}
	current := id.addresses()
	for _, st := range s.peers.fetchAll(ctx, peers) {
		if st.healthy() && slices.Equal(st.Founders, id.Founders) { // this member may have missed a change
			current = st.addresses()
		}
	}
	if differByOne(peers, current) {
		return nil
	}
	return errTooManyChanges(peers, current)
}

// differByOne reports whether at most one member must be added, removed or replaced to turn one list into the other.
func differByOne(a, b []string) bool { return len(without(a, b...)) <= 1 && len(without(b, a...)) <= 1 }

func errTooManyChanges(peers, current []string) error {
	return fmt.Errorf("--peers %s differs from the cluster's members, %s, by more than one: "+
		"list those members, and add, remove or move one at a time", list(peers), list(current))
}

// join blocks until a member that has no Raft log, or has a new address, can safely start etcd. It updates id.
//
// A member without a log cannot tell a first start from a lost disk. After a lost disk it must neither vote under its
// old ID, having forgotten the writes it acknowledged, nor form a second cluster. So a cluster is formed only when
// every member reports that it is new. In any other case, the member asks the leader to add it under a new ID.
func (s *Store) join(ctx context.Context, id *identity) error {
	for {
		err := s.tryJoin(ctx, id)
		if err == nil || ctx.Err() != nil {
			return ctx.Err()
		}
		if s.setWaiting(err.Error()) {
			slog.Warn("waiting to join the cluster", "reason", err)
		}
		if !retry.SleepJitter(ctx, pollInterval/2) {
			return ctx.Err()
		}
	}
}

// tryJoin returns nil if this member may start etcd, and otherwise what it is waiting for.
func (s *Store) tryJoin(ctx context.Context, id *identity) error {
	statuses := s.peers.poll(ctx, id.Peers)
	isNew := !hasRaftLog(s.config.etcdDir())
	var existing []status // of the other members that belong to a cluster
	for _, st := range statuses {
		if isNew && slices.Contains(st.Founders, id.Incarnation) {
			id.Founders = st.Founders
			return nil
		}
		if len(st.Founders) > 0 && st.Self != id.Self {
			existing = append(existing, st)
		}
	}
	switch {
	case isNew && len(existing) == 0:
		return found(id, statuses)
	case isNew && id.Incarnation.recovered():
		return fmt.Errorf("this member was recovered, but %s still belongs to the previous cluster: "+
			"stop it, and run holdfastd recover there too or empty its data directory", existing[0].Self)
	}
	return s.requestAdmission(ctx, id, existing)
}

// found makes id a founder of a new cluster if all the other founders are ready.
func found(id *identity, statuses []status) error {
	var founders []incarnation
	for _, st := range statuses {
		if st.err != nil {
			return fmt.Errorf("all members must be running to form a cluster, or a majority to admit a new member; %s: %w",
				st.Self, st.err)
		}
		if !slices.Equal(st.Peers, id.Peers) {
			return fmt.Errorf("%s has --peers %s, but all members of a new cluster need the same list",
				st.Self, list(st.Peers))
		}
		founders = append(founders, st.Incarnation)
	}
	id.Founders = founders
	return nil
}

// requestAdmission asks the leader to admit this member, and returns nil once every running member knows of it. etcd
// may fetch the member list from any of them.
func (s *Store) requestAdmission(ctx context.Context, id *identity, existing []status) error {
	i := slices.IndexFunc(existing, func(st status) bool { return st.healthy() })
	if i < 0 {
		return errors.New(noMajorityAdvice)
	}
	cluster := existing[i]
	if !slices.Contains(cluster.Members, member{id.MemberID, id.Self}) {
		if err := s.peers.requestAdmission(ctx, cluster.LeaderAddress, id); err != nil {
			return err
		}
		return errors.New("the leader has admitted this member")
	}
	for _, st := range existing {
		isRunning := st.Started && slices.Contains(cluster.Members, member{st.MemberID, st.Self})
		if isRunning && !slices.Equal(st.Members, cluster.Members) {
			return fmt.Errorf("%s does not have the new member list yet", st.Self)
		}
	}
	id.Founders = cluster.Founders
	id.Members = cluster.Members
	return nil
}
