package embedded

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"

	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/etcd/server/v3/etcdserver"
	"go.etcd.io/etcd/server/v3/etcdserver/api/membership"
)

// The leader changes the membership in two cases, and by one member at a time:
//
//   - A daemon asks to join, and its --peers consists of itself and all the members, or all but one. It is added, and
//     takes the place of the omitted member. That covers growing, moving, and replacing a lost disk.
//   - The operator has taken one member out of the --peers of the others. It is removed.
//
// A member that responds is never removed. Adding does not wait for the others to be reconfigured, because
// restarting them would cause an outage if the newcomer is to replace a dead member.

func majorityOf(members int) int { return members/2 + 1 }

// membersOf returns etcd's member list in order of address.
func membersOf(etcd *etcdserver.EtcdServer) []member {
	var members []member
	for _, m := range etcd.Cluster().Members() {
		members = append(members, member{m.ID, strings.TrimPrefix(m.PeerURLs[0], raftURL(""))})
	}
	slices.SortFunc(members, func(a, b member) int { return cmp.Compare(a.Address, b.Address) })
	return members
}

// partition divides members into those whose address is listed and the rest.
func partition(members []member, addresses []string) (listed, omitted []member) {
	for _, m := range members {
		if slices.Contains(addresses, m.Address) {
			listed = append(listed, m)
		} else {
			omitted = append(omitted, m)
		}
	}
	return listed, omitted
}

func isLeader(etcd *etcdserver.EtcdServer) bool { return etcd.Leader() == etcd.MemberID() }

// checkPeers refreshes the members' statuses. On the leader, it also removes a member that is no longer wanted.
func (s *Store) checkPeers(ctx context.Context) error {
	statuses := s.peers.poll(ctx, s.identity.Load().addresses())
	if ctx.Err() != nil {
		return ctx.Err()
	}
	etcd := s.etcd.Load()
	err := s.recordMembers(ctx, etcd)
	s.logAdvice()
	if err != nil || !isLeader(etcd) {
		return err
	}
	return s.removeUnlisted(ctx, etcd, statuses)
}

// recordMembers saves etcd's member list in the identity, unless it may be out of date. A member that is catching up
// goes through every list that the cluster has had.
func (s *Store) recordMembers(ctx context.Context, etcd *etcdserver.EtcdServer) error {
	s.recording.Lock()
	defer s.recording.Unlock()
	id := *s.identity.Load()
	members := membersOf(etcd)
	var listed []types.ID
	for _, m := range members {
		if slices.Contains(id.Peers, m.Address) || slices.Contains(id.Listed, m.ID) {
			listed = append(listed, m.ID)
		}
	}
	if slices.Equal(members, id.Members) && slices.Equal(listed, id.Listed) {
		return nil
	}
	if !isInSync(ctx, etcd) || !slices.Equal(members, membersOf(etcd)) {
		return nil
	}
	id.Members = members
	id.Listed = listed
	return s.saveIdentity(&id)
}

// removeUnlisted removes a stopped member if the operator has taken it out of the --peers of every healthy one.
func (s *Store) removeUnlisted(ctx context.Context, etcd *etcdserver.EtcdServer, statuses []status) error {
	s.changing.Lock()
	defer s.changing.Unlock()
	staying, leaving := partition(membersOf(etcd), s.config.Peers)
	if len(leaving) != 1 || !agreeToRemove(statuses, staying, leaving[0]) {
		return nil
	}
	if _, isRunning := statusOf(statuses, leaving[0]); isRunning {
		return nil
	}
	if _, err := etcd.RemoveMember(ctx, uint64(leaving[0].ID)); err != nil {
		return fmt.Errorf("remove %s: %w", leaving[0].Address, err)
	}
	slog.Warn("removed a member that --peers no longer lists", "member", leaving[0].Address)
	return nil
}

// agreeToRemove reports whether a majority of the staying members is running, and each of those has had the leaving
// member taken out of its --peers.
func agreeToRemove(statuses []status, staying []member, leaving member) bool {
	running := 0
	for _, m := range staying {
		st, isRunning := statusOf(statuses, m)
		if !isRunning {
			continue
		}
		if !slices.Equal(st.Peers, addressesOf(staying)) || !slices.Contains(st.Listed, leaving.ID) {
			return false
		}
		running++
	}
	return running >= majorityOf(len(staying))
}

// admit runs on the leader, and makes a daemon that asks to join a member. The error is for that daemon's log.
func (s *Store) admit(ctx context.Context, candidate *identity) error {
	s.changing.Lock()
	defer s.changing.Unlock()
	etcd := s.etcd.Load()
	if etcd == nil || !isLeader(etcd) || !isInSync(ctx, etcd) {
		return errors.New("the cluster is electing a leader")
	}
	members := membersOf(etcd)
	if slices.Contains(members, member{candidate.MemberID, candidate.Self}) {
		return nil
	}
	others := without(candidate.Peers, candidate.Self)
	staying, leaving := partition(members, others)
	if len(staying) < len(others) || len(leaving) > 1 {
		return errTooManyChanges(candidate.Peers, addressesOf(members))
	}
	if err := s.checkAdmission(ctx, candidate, staying, leaving); err != nil {
		return err
	}

	entry := membership.Member{
		ID:       candidate.MemberID,
		PeerURLs: []string{raftURL(candidate.Self)},
	}
	if hasData := len(candidate.Founders) > 0; hasData {
		isSameCluster := slices.Equal(candidate.Founders, s.identity.Load().Founders)
		if !isSameCluster || len(leaving) == 0 || leaving[0].ID != candidate.MemberID {
			return errors.New("the data directory is not that of a member which --peers omits: " +
				"to move a member, replace its address in --peers; to add one, use an empty directory")
		}
		if _, err := etcd.UpdateMember(ctx, entry); err != nil {
			return err
		}
		slog.Warn("moved a member", "from", leaving[0].Address, "member", candidate.Self)
		return s.recordMembers(ctx, etcd)
	}

	// Removing comes first, because adding to a cluster with a dead member would raise the majority out of reach.
	for _, old := range leaving {
		if _, err := etcd.RemoveMember(ctx, uint64(old.ID)); err != nil {
			return err
		}
		slog.Warn("removed a member that is being replaced", "member", old.Address, "by", candidate.Self)
	}
	if _, err := etcd.AddMember(ctx, entry); err != nil {
		return err
	}
	slog.Warn("added a member", "member", candidate.Self)
	return s.recordMembers(ctx, etcd)
}

// checkAdmission returns an error unless the cluster would stay available even if the candidate never started.
func (s *Store) checkAdmission(ctx context.Context, candidate *identity, staying, leaving []member) error {
	addresses := append(addressesOf(slices.Concat(staying, leaving)), candidate.Self)
	statuses := s.peers.fetchAll(ctx, addresses)
	if _, isRunning := statusOf(statuses, member{candidate.MemberID, candidate.Self}); !isRunning {
		return fmt.Errorf("the leader cannot reach this daemon at %s: %s", statusAddress(candidate.Self),
			cmp.Or(statuses[len(statuses)-1].Problem, "another daemon responds there"))
	}
	for _, old := range leaving {
		if _, isRunning := statusOf(statuses, old); isRunning {
			return fmt.Errorf("--peers omits %s, which is still running: stop it to replace it, or list it too", old.Address)
		}
	}
	var unhealthy []string
	for _, m := range staying {
		if st, isRunning := statusOf(statuses, m); !isRunning || !st.healthy() {
			unhealthy = append(unhealthy, m.Address)
		}
	}
	if len(staying)-len(unhealthy) < majorityOf(len(staying)+1) {
		return fmt.Errorf("adding a member would leave too few healthy ones: first repair or replace %s", list(unhealthy))
	}
	return nil
}
