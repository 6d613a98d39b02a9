package drivertest

import (
	"reflect"
	"runtime"
	"strconv"
	"strings"
	"unicode"
)

// features is what a case needs of the store or its servers. A store that lacks it is not asked.
type features int

const (
	needShared features = 1 << iota
	needSemaphores
	needFair
	needFencing
	needDetach
	needList
	needBreak
	needOwnerLookup // the store knows a hold by its owner, and not by a connection
	needExpiry      // holds run out
	needProcesses
	needPause
	needRestart
	serial // no need, but runs while no other case does
)

var needNames = strings.Fields("Shared Semaphores Queue Tokens Handles List Break Batch TTL processes Pause Restart")

func (n features) String() string {
	var names []string
	for i, name := range needNames {
		if n&(1<<i) != 0 {
			names = append(names, name)
		}
	}
	return strings.Join(names, ", ")
}

func (s *suite) detectFeatures(runOut bool) features {
	has := serial
	for i, ok := range []bool{
		s.info.Shared, s.info.Semaphores, s.info.Fair, s.info.Fencing, s.info.Detach, s.info.List, s.info.Break,
		s.info.MaxRenewBatch > 1, runOut, !s.OneProcess, s.Pause != nil, s.Restart != nil,
	} {
		if ok {
			has |= 1 << i
		}
	}
	return has
}

type testCase struct {
	group int
	needs features
	run   func(*test)
}

// name is made of the law and the function, such as Law1/OneHolderAtATime.
func (c testCase) name() string {
	name := runtime.FuncForPC(reflect.ValueOf(c.run).Pointer()).Name()
	letters := []rune(name[strings.LastIndex(name, ".")+1:])
	letters[0] = unicode.ToUpper(letters[0])
	return "Law" + strconv.Itoa(c.group) + "/" + string(letters)
}

// cases is the suite, and the one place that says what a store may skip.
var cases = []testCase{
	{1, 0, oneHolderAtATime},
	{1, 0, namesDoNotCollide},
	{1, needShared, readersExcludeWriters},
	{1, needSemaphores, semaphoreEnforcesLimit},
	{1, needShared | needFair | needList, mixedLimitsShareOneQueue},
	{2, 0, duplicateReleaseIsHarmless},
	{2, 0, onlyOwnerRenewsOrReleases},
	{2, 0, ownerCanHoldTwoLocks},
	{2, 0, renewalDoesNotUndoRelease},
	{2, needBreak, holderDetectsForcedRelease},
	{2, needDetach, detachedHoldMovesToAnotherClient},
	{3, needFencing, tokensIncrease},
	{4, needDetach | needExpiry, holdOutlastsDeadline},
	{4, needDetach | needExpiry, adoptedHoldKeepsItsTTL},
	{4, needProcesses | needExpiry, pausedHolderDetectsLoss},
	{4, needProcesses | needExpiry, pausedWaiterRejectsStaleGrant},
	{5, serial, manyGoroutinesAllAcquire},
	{5, 0, canceledWaitersDoNotBlockQueue},
	{5, needProcesses, killedProcessCostsOneTTL},
	{5, needFair, waitersAreServedInOrder},
	{5, 0, idleClientCanWait},
	{5, needFair, waitersKeepTheirPosition},
	{5, needFair | needShared, releaseWakesAllReaders},
	{6, 0, canceledAcquireLeavesNothing},
	{6, 0, cancelDuringGrantLeavesNothing},
	{6, 0, failedTryLeavesNothing},
	{6, needOwnerLookup | needFair, acquireIsIdempotent},
	{6, serial | needOwnerLookup, thousandsOfLocksAreRenewed},
	{6, needList, listReportsHolders},
	{6, serial, closedClientLeavesNoGoroutine},
	{7, serial | needPause | needExpiry, clientsSurviveServerPause},
	{7, serial | needRestart, clientsSurviveServerRestart},
}
