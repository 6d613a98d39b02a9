package drivertest

import (
	"reflect"
	"runtime"
	"strconv"
	"strings"
	"unicode"
)

// needs is what a case needs of the store or its servers. A store that lacks it is not asked.
type needs int

const (
	shared needs = 1 << iota
	semaphores
	queue
	tokens
	handles
	list
	breaks
	byOwner // the store knows a hold by its owner, and not by a connection
	leases  // holds run out
	processes
	pause
	restart
	alone // no need, but runs while no other case does
)

var needNames = strings.Fields("Shared Semaphores Queue Tokens Handles List Break Batch TTL processes Pause Restart")

func (n needs) String() string {
	var names []string
	for i, name := range needNames {
		if n&(1<<i) != 0 {
			names = append(names, name)
		}
	}
	return strings.Join(names, ", ")
}

func (s *suite) offers(runOut bool) needs {
	has := alone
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
	law   int
	needs needs
	run   func(*test)
}

// name is made of the law and the function, such as Law1/OneHolderAtATime.
func (c testCase) name() string {
	name := runtime.FuncForPC(reflect.ValueOf(c.run).Pointer()).Name()
	letters := []rune(name[strings.LastIndex(name, ".")+1:])
	letters[0] = unicode.ToUpper(letters[0])
	return "Law" + strconv.Itoa(c.law) + "/" + string(letters)
}

// cases is the suite, and the one place that says what a store may skip.
var cases = []testCase{
	{1, 0, oneHolderAtATime},
	{1, 0, namesDoNotCollide},
	{1, shared, readersShareAndWritersDoNot},
	{1, semaphores, semaphoreOfThreeNeverHasFour},
	{1, shared | queue | list, limitsAreKeptInOneLine},
	{2, 0, repeatedReleaseHarmsNobody},
	{2, 0, onlyTheExactOwnerRenewsOrReleases},
	{2, 0, ownerMayHaveTwoNames},
	{2, 0, releaseStopsRenewals},
	{2, breaks, holderIsToldOfABreak},
	{2, handles, handleMovesToAnotherClient},
	{3, tokens, tokensGrow},
	{4, handles | leases, holdLastsAsLongAsItIsTrusted},
	{4, handles | leases, adoptedHoldKeepsItsTTL},
	{4, processes | leases, stoppedHolderIsToldThatItLost},
	{4, processes | leases, stoppedWaiterDoesNotBelieveAnOldGrant},
	{5, alone, manyGoroutinesAllGetTheirTurn},
	{5, 0, waitersThatGiveUpOftenAreForgotten},
	{5, processes, killedProcessCostsOneTTL},
	{5, queue, waitersAreServedInOrder},
	{5, 0, silentClientCanWait},
	{5, queue, liveWaitersKeepTheirPlace},
	{5, queue | shared, releaseWakesAllReadersAtTheHead},
	{6, 0, cancelledAcquireLeavesNothing},
	{6, 0, waitCancelledAtTheReleaseLeavesNothing},
	{6, 0, refusedTryLeavesNothing},
	{6, byOwner | queue, lostAnswerIsAskedForAgain},
	{6, alone | byOwner, thousandsOfNamesAreHeld},
	{6, list, listTellsWhoHolds},
	{6, alone, closedClientLeavesNoGoroutine},
	{7, alone | pause | leases, storeThatStandsStillComesBack},
	{7, alone | restart, storeThatRestartsKeepsItsPromises},
}
