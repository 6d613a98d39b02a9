//go:build integration

package s3lock

import (
	"context"
	"encoding/base64"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/drivertest"
	"github.com/holdfast-go/holdfast/internal/fixtures/proctest"
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver/s3test"
	"github.com/holdfast-go/holdfast/once"
	"github.com/holdfast-go/holdfast/once/oncetest"
)

func TestMain(m *testing.M) {
	proctest.ClearSettings()
	s3test.Isolate()
	drivertest.Main(m, func(url string, _ time.Duration) (driver.Store, error) {
		return OpenStore(context.Background(), url)
	})
}

const userSecret = "user-secret"

func startServer(t *testing.T, env ...string) *s3test.Server {
	t.Helper()
	server, err := s3test.Start(env...)
	storetest.Must(t, err)
	t.Cleanup(server.Close)
	return server
}

// addUser creates a user that has exactly the documented policy, and returns its URL.
func addUser(t *testing.T, server *s3test.Server, key string) string {
	t.Helper()
	policy, err := Policy(server.URL())
	storetest.Must(t, err)
	storetest.Must(t, s3test.AddUser(server.Addr(), key, userSecret, policy))
	return s3test.URL(server.Addr(), key, userSecret)
}

func conformanceServer(t *testing.T) drivertest.Server {
	t.Helper()
	server := startServer(t)
	url := addUser(t, server, "locker")
	return drivertest.Server{
		URL:   url,
		TTL:   3 * time.Second,
		Pause: server.Pause,
		Restart: func() {
			if err := server.Restart(); err != nil {
				t.Error(err)
			}
		},
		Reroute:  drivertest.ReplaceAddrs(url, server.Addr()),
		NewLogin: func() drivertest.Login { return newLogin(t, server) },
		Capacity: 100,
	}
}

// manyLocks keeps MinIO busy for most of a minute, so it is left to TestCrowds.
const manyLocks = "Cleanup/ThousandsOfLocksAreRenewed"

func TestConformance(t *testing.T) {
	server := conformanceServer(t)
	server.Include = func(name string) bool { return name != manyLocks }
	drivertest.Run(t, server)
}

func newLogin(t *testing.T, server *s3test.Server) drivertest.Login {
	t.Helper()
	const key, newSecret = "rotated", "another-secret"
	file := filepath.Join(t.TempDir(), "secret")
	storetest.Must(t, os.WriteFile(file, []byte(userSecret), 0o600))
	return drivertest.Login{
		URL: strings.Replace(addUser(t, server, key), ":"+userSecret, "", 1) + "&password_file=" + file,
		Rotate: func() {
			_, err := s3test.Admin(server.Addr(), "", "admin", "user", "add", "local", key, newSecret)
			storetest.Must(t, err)
		},
		Update: func() { storetest.Must(t, os.WriteFile(file, []byte(newSecret), 0o600)) },
	}
}

func TestResults(t *testing.T) {
	url := addUser(t, startServer(t), "locker")
	openResults := func(t *testing.T) once.ResultStore {
		store, err := OpenStore(t.Context(), url)
		storetest.Must(t, err)
		t.Cleanup(func() { _ = store.Close() })
		results, err := once.ResultsOf(t.Context(), store)
		storetest.Must(t, err)
		return results
	}
	oncetest.Run(t, openResults)
	storetest.WantLimitedSteps(t, openResults(t))
}

// TestStore runs the cases that are specific to S3. They share a server.
func TestStore(t *testing.T) {
	encryptionKey := "MINIO_KMS_SECRET_KEY=test:" + base64.StdEncoding.EncodeToString(make([]byte, 32))
	e := &env{T: t, server: startServer(t, encryptionKey), bucket: s3test.Bucket}

	e.run("RequestCounts", inEachMode(requestCounts))
	e.run("ContendersNeverDisturbRenewals", inEachMode(contendersNeverDisturbRenewals))
	e.run("WaitersSharePolls", waitersSharePolls)
	e.run("ContentionIsNotAnOutage", contentionIsNotAnOutage)
	e.run("ListingsSkipVacantObjects", listingsSkipVacantObjects)

	e.run("RenewalOutlastsFirstExpiry", inEachMode(renewalOutlastsFirstExpiry))
	e.run("RenewalBeatsRemoval", inEachMode(renewalBeatsRemoval))
	e.run("RemovalBeatsRenewal", inEachMode(removalBeatsRenewal))
	e.run("RenewalNoticesForcedRelease", inEachMode(renewalNoticesForcedRelease))
	e.run("DelayedReleaseOverridesRenewal", inEachMode(delayedReleaseOverridesRenewal))
	e.run("LateRenewalSparesNextUserOfSlot", lateRenewalSparesNextUserOfSlot)
	e.run("LaterTokenInSlotDoesNotEndHold", laterTokenInSlotDoesNotEndHold)
	e.run("SlotDoesNotExtendItsNextUser", slotDoesNotExtendItsNextUser)
	e.run("CrashedReadersDoNotAccumulate", crashedReadersDoNotAccumulate)
	e.run("OneWrongClockKeepsHold", inEachMode(oneWrongClockKeepsHold))
	e.run("WaiterNeedsNoWallClock", inEachMode(waiterNeedsNoWallClock))

	e.run("RetriedWriteRecognizesItself", retriedWriteRecognizesItself)
	e.run("ProxyErrorIsNotALoss", proxyErrorIsNotALoss)
	e.run("RedirectIsNotFollowed", redirectIsNotFollowed)
	e.run("TokensOutliveDeletedRecord", tokensOutliveDeletedRecord)
	e.run("VersionedBucket", versionedBucket)
	e.run("FullBucketRefusesResults", fullBucketRefusesResults)
	e.run("UnknownObjectsAreUntouched", unknownObjectsAreUntouched)

	e.run("MissingPermissionIsNamed", missingPermissionIsNamed)
	e.run("MissingBucketIsNamed", missingBucketIsNamed)
	e.run("HangingCredentialProviderIsNoOutage", hangingCredentialProviderIsNoOutage)
	e.run("UserPolicyDemandsEncryption", userPolicyDemandsEncryption)
	e.run("BucketPolicyDemandsEncryption", bucketPolicyDemandsEncryption)
	e.run("UnsupportedEncryptionIsNamed", unsupportedEncryptionIsNamed)

	e.run("ServerWithoutConditionsIsRejected", serverWithoutConditionsIsRejected)
	e.run("ServerThatMatchesNothingIsRejected", serverThatMatchesNothingIsRejected)
	e.run("ServerThatIgnoresUnquotedETagsIsRejected", serverThatIgnoresUnquotedETagsIsRejected)
	e.run("LocksWork", withEachETagForm(locksWork))
	e.run("ConcurrentOpensSucceed", withEachETagForm(concurrentOpensSucceed))
	e.run("OpenThatLosesEveryRaceSucceeds", withEachETagForm(openThatLosesEveryRaceSucceeds))
	e.run("WriteInFlightIsNotAMismatch", withEachETagForm(writeInFlightIsNotAMismatch))
}
