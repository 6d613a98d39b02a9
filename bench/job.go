//go:build linux && integration

package main

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime/pprof"
	"strings"
	"time"
)

// jobVariable is the environment variable that makes the program a worker. It contains a job in JSON.
const jobVariable = "HOLDFAST_BENCH_JOB"

// A job asks a worker process for one sample. The worker exits without closing its clients, because some libraries
// cannot cancel a wait. Every job uses new lock names.
type job struct {
	cellID
	settings

	Addrs           []string
	RoundTripMillis float64 // as measured
	ProfileDir      string
}

// spawn runs the job in a worker and returns its sample.
func (j *job) spawn(ctx context.Context) (sample, error) {
	encoded, err := json.Marshal(j)
	if err != nil {
		return nil, err
	}
	timeout := 90*time.Second + 4*j.Duration
	ctx, cancel := context.WithTimeoutCause(ctx, timeout, fmt.Errorf("timed out after %v", timeout))
	defer cancel()
	var stderr strings.Builder
	cmd := exec.CommandContext(ctx, "/proc/self/exe")
	cmd.Env, cmd.Stderr = append(os.Environ(), jobVariable+"="+string(encoded)), &stderr
	output, err := cmd.Output()
	if ctx.Err() != nil {
		return nil, context.Cause(ctx)
	}
	if err != nil {
		return nil, fmt.Errorf("%w: %.2000s", err, strings.TrimSpace(stderr.String()))
	}
	var s sample
	err = json.Unmarshal(output, &s)
	return s, err
}

// runWorker runs a job and prints its sample.
func runWorker(encoded string) error {
	var j job
	if err := json.Unmarshal([]byte(encoded), &j); err != nil {
		return err
	}
	sec, st, lib, err := lookUp(j.cellID)
	if err != nil {
		return err
	}
	if j.ProfileDir != "" {
		if err := j.startProfile(); err != nil {
			return err
		}
		defer pprof.StopCPUProfile()
	}
	s, err := sec.measure(&j, st, lib)
	if err != nil {
		return err
	}
	return json.NewEncoder(os.Stdout).Encode(s)
}

func (j *job) startProfile() error {
	if err := os.MkdirAll(j.ProfileDir, 0o755); err != nil {
		return err
	}
	name := strings.NewReplacer(" ", "-", "/", "-").Replace(strings.ToLower(j.String()))
	file, err := os.Create(filepath.Join(j.ProfileDir, name+".pprof"))
	if err != nil {
		return err
	}
	return pprof.StartCPUProfile(file)
}
