package embedded

import (
	"context"
	"fmt"
	"log/slog"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/server/v3/etcdserver"

	"github.com/holdfast-go/holdfast/cmd/internal/version"
	"github.com/holdfast-go/holdfast/internal/wire"
	"github.com/holdfast-go/holdfast/server"
)

// The server looks for these methods at run time.
var _ server.EmbeddedStore = (*Store)(nil)

// noMajorityAdvice names recovery last, because a member that does not respond may only be slow or cut off.
const noMajorityAdvice = "cannot reach a majority of the members: start the missing ones, and check the network and " +
	"the peer certificates; only if their disks are lost, stop all members and run holdfastd recover"

// A status is a member's report about itself.
type status struct {
	identity // if Started, Members is etcd's current list

	Started       bool   `json:"started"` // etcd is running
	LeaderAddress string `json:"leader"`  // set if the member is in sync with a majority
	Problem       string `json:"problem"` // empty if the member is healthy
	Version       string `json:"version"`

	UsedBytes  int64 `json:"used_bytes"`
	QuotaBytes int64 `json:"quota_bytes"`
	Full       bool  `json:"full"` // the database file is too close to the quota to accept writes again

	err error // why the report could not be fetched; if it is not nil, only Self and Problem are set
}

func (st *status) healthy() bool { return st.Problem == "" }

func (st *status) isLeader() bool { return st.LeaderAddress != "" && st.LeaderAddress == st.Self }

// statusOf returns the status from m's address, and whether it was m that responded there.
func statusOf(statuses []status, m member) (st status, isRunning bool) {
	i := slices.IndexFunc(statuses, func(st status) bool { return st.Self == m.Address })
	if i < 0 {
		return status{Problem: "not checked yet"}, false
	}
	return statuses[i], statuses[i].err == nil && statuses[i].MemberID == m.ID
}

// isInSync reports whether etcd has applied everything that a majority had committed at the time of the call.
func isInSync(ctx context.Context, etcd *etcdserver.EtcdServer) bool {
	ctx, cancel := context.WithTimeout(ctx, pollTimeout/2)
	defer cancel()
	return etcd.Lead() != 0 && etcd.LinearizableReadNotify(ctx) == nil
}

// localStatus returns the part of this member's status that is known without asking the others.
func (s *Store) localStatus() status {
	st := status{identity: *s.identity.Load(), Version: version.String(), QuotaBytes: s.config.Quota}
	if etcd := s.etcd.Load(); etcd != nil {
		st.Started = true
		st.UsedBytes = etcd.Backend().SizeInUse()
		st.Full = isNearQuota(etcd.Backend().Size(), s.config.Quota)
	}
	return st
}

// status returns what this member reports to its peers.
func (s *Store) status(ctx context.Context) status {
	st := s.localStatus()
	if !st.Started {
		st.Problem = "waiting to join the cluster"
		return st
	}
	etcd := s.etcd.Load()
	inSync := isInSync(ctx, etcd)
	st.Members = membersOf(etcd)
	leader := slices.IndexFunc(st.Members, func(m member) bool { return m.ID == etcd.Leader() })
	if !inSync || leader < 0 {
		st.Problem = "not in sync with a majority"
		return st
	}
	st.LeaderAddress = st.Members[leader].Address
	if !s.isReady() {
		st.Problem = *s.waiting.Load()
	}
	return st
}

// CheckStatus is like [Store.Status], but first checks every member. It blocks for up to six seconds if one does not
// respond.
func (s *Store) CheckStatus(ctx context.Context) (server.ClusterStatus, error) {
	if s.config.clustered() {
		if etcd := s.etcd.Load(); etcd != nil {
			_ = s.recordMembers(ctx, etcd) // checkPeers reports failures
		}
		s.peers.poll(ctx, s.identity.Load().addresses())
	}
	if s.Status().Problem == "" {
		_ = s.allowGrants(ctx) // finds out about a pause
	}
	return s.Status(), ctx.Err()
}

// Status describes the store and its members as of the latest poll, which is normally at most a second old. It does not
// block.
func (s *Store) Status() server.ClusterStatus {
	c := server.ClusterStatus{Mode: wire.ModeStandalone, QuotaBytes: s.config.Quota, Warnings: []string{}}
	statuses := s.memberStatuses()
	healthy := 0
	for _, st := range statuses {
		c.Members = append(c.Members, server.Member{
			Name: hostOf(st.Self), Address: st.Self, Self: st.Self == s.config.Self, Leader: st.isLeader(),
			Healthy: st.healthy(), Problem: st.Problem,
			Version: st.Version, UsedBytes: st.UsedBytes, QuotaBytes: st.QuotaBytes,
		})
		if st.healthy() {
			healthy++
		}
		if st.isLeader() {
			c.Leader = st.Self
		}
		if st.Started {
			c.UsedBytes = max(c.UsedBytes, st.UsedBytes)
			c.QuotaBytes = min(c.QuotaBytes, st.QuotaBytes)
		}
	}
	c.FailureTolerance = max(healthy-majorityOf(len(statuses)), 0)
	c.Problem = s.problem(statuses)
	c.Healthy = c.Problem == "" && healthy == len(statuses)
	if s.config.clustered() {
		c.Mode = wire.ModeCluster
		c.Warnings = append(c.Warnings, s.warnings(statuses)...)
	}
	if paused := s.grants.paused(); paused != nil {
		c.Warnings = append(c.Warnings, paused.Error())
	}
	return c
}

// memberStatuses returns the latest status of each member. Where something else responded at a member's address, the
// result says so instead.
func (s *Store) memberStatuses() []status {
	if !s.config.clustered() {
		return []status{s.localStatus()}
	}
	id := s.identity.Load()
	latest := s.peers.latest.Load().statuses
	var statuses []status
	for i, address := range id.addresses() {
		st, _ := statusOf(latest, member{Address: address})
		st.Self = address
		if st.Started && len(id.Founders) > 0 {
			isReplaced := len(id.Members) > 0 && id.Members[i].ID != st.MemberID
			if isReplaced || !slices.Equal(st.Founders, id.Founders) {
				st = status{Self: address, Problem: "the daemon at this address is not a member"}
			}
		}
		statuses = append(statuses, st)
	}
	return statuses
}

// problem returns why this member cannot serve requests and what to do about it, or "".
func (s *Store) problem(statuses []status) string {
	etcd := s.etcd.Load()
	if etcd == nil {
		return *s.waiting.Load()
	}
	var self status
	for _, st := range statuses {
		if st.Self == s.config.Self {
			self = st
		}
	}
	switch {
	case !self.healthy() && lacksMajority(statuses):
		return noMajorityAdvice
	case !self.healthy() && self.LeaderAddress == "":
		return "this member is " + describeUnhealthy(&self) + "; if that lasts while the others are healthy, " +
			"check the network and the peer certificates, or restart it with an empty data directory"
	case !s.isReady():
		return *s.waiting.Load()
	}
	for _, alarm := range etcd.Alarms() {
		if alarm.Alarm != pb.AlarmType_NOSPACE {
			return "etcd has raised the alarm " + alarm.Alarm.String()
		}
	}
	if len(etcd.Alarms()) > 0 {
		return "the database is full: purge idempotency results, or restart every member with a larger --quota-mib"
	}
	return ""
}

func describeUnhealthy(st *status) string {
	if st.err != nil {
		return "unreachable (" + st.Problem + ")"
	}
	return st.Problem
}

// lacksMajority reports whether too few members have reported that they run etcd to elect a leader.
func lacksMajority(statuses []status) bool {
	started := 0
	for _, st := range statuses {
		if st.Started {
			started++
		}
	}
	return started < majorityOf(len(statuses))
}

// warnings returns the differences in configuration between the members.
func (s *Store) warnings(statuses []status) []string {
	id := s.identity.Load()
	var warnings, misconfigured, versions []string
	var quotas []int64
	for _, st := range statuses {
		if !st.Started {
			continue
		}
		if !slices.Equal(st.Peers, id.addresses()) {
			misconfigured = append(misconfigured, st.Self)
		}
		versions = append(versions, st.Version)
		quotas = append(quotas, st.QuotaBytes>>20)
	}
	staying, leaving := partition(id.Members, id.Peers)
	switch {
	case len(leaving) == 1 && agreeToRemove(statuses, staying, leaving[0]):
		warnings = append(warnings, fmt.Sprintf("%s will be removed from the cluster once it stops", leaving[0].Address))
	case len(misconfigured) > 0:
		warnings = append(warnings, fmt.Sprintf("--peers differs from the cluster's members on %s: "+
			"unless a change is in progress, restart with --peers %s", list(misconfigured), list(id.addresses())))
	}
	if n := len(statuses); n%2 == 0 {
		warnings = append(warnings, fmt.Sprintf("%d members tolerate no more failures than %d: add or remove one", n, n-1))
	}
	if len(quotas) > 0 && slices.Min(quotas) != slices.Max(quotas) {
		warnings = append(warnings, fmt.Sprintf("--quota-mib ranges from %d to %d, and the smallest limits all members",
			slices.Min(quotas), slices.Max(quotas)))
	}
	slices.Sort(versions)
	versions = slices.Compact(versions)
	if len(versions) > 1 {
		warnings = append(warnings, "the members run different versions: "+list(versions))
	}
	return warnings
}

// logAdvice logs each condition that needs an operator when it arises. Only checkPeers calls it.
func (s *Store) logAdvice() {
	statuses := s.memberStatuses()
	advice := s.warnings(statuses)
	if s.problem(statuses) == noMajorityAdvice {
		advice = append(advice, noMajorityAdvice)
	}
	for _, text := range without(advice, s.advice...) {
		slog.Warn(text)
	}
	s.advice = advice
}

// fullMembers returns the members that have no room for more writes.
func (s *Store) fullMembers() []string {
	var full []string
	for _, st := range s.memberStatuses() {
		if st.Full {
			full = append(full, st.Self)
		}
	}
	return full
}
