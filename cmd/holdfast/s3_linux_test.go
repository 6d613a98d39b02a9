//go:build integration

package main

import (
	"strings"
	"testing"

	"github.com/holdfast-go/holdfast/internal/fixtures/testserver/s3test"
)

func TestS3(t *testing.T) {
	t.Parallel()
	minio, err := s3test.Start()
	must(t, err)
	t.Cleanup(minio.Close)
	e := &env{t, minio.URL(), t.TempDir()}
	policy := e.start("schema", "--store", "s3://"+s3test.Bucket+"/holdfast").wantExit(0)
	must(t, s3test.AddUser(minio.Addr(), "deployer", "deployer-secret", policy))
	url := s3test.URL(minio.Addr(), "deployer", "deployer-secret")

	testUnusedStore(e)
	e.start("run", "first", "--", "true").wantExit(0)

	for name, test := range map[string]func(*env){
		"Handles": testHandles,
		"Break":   testBreakWithWaiter,
		"Cron":    testCronAfterExpiry,
		"Doctor": func(e *env) {
			e.start("doctor").wantExit(0, "class     single-primary", "s3://locks/holdfast/ at http://"+minio.Addr(),
				resultsWork)
		},
		"Once": func(e *env) {
			e.start("once", "migration", "--", "echo", "first").wantExit(0, "first")
			if out := e.start("once", "migration", "--", "echo", "second").wantExit(0); strings.Contains(out, "second") {
				e.Errorf("the command ran again: %s", out)
			}
		},
		"OtherPrefix": func(e *env) {
			e.store = strings.Replace(url, "/holdfast?", "/other?", 1)
			e.start("run", "L", "--", "true").wantExit(69, "missing permission s3:PutObject, s3:GetObject", "holdfast schema")
		},
		"BucketAlone": func(e *env) {
			e.launch("env", "AWS_ENDPOINT_URL=http://"+minio.Addr(),
				"AWS_ACCESS_KEY_ID=deployer", "AWS_SECRET_ACCESS_KEY=deployer-secret",
				"holdfast", "run", "--store", "s3://locks/holdfast", "release", "--", "echo", "ran").wantExit(0, "ran")
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(&env{t, url, t.TempDir()})
		})
	}
}
