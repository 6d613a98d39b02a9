//go:build linux && integration && clientgo

package main

import (
	"context"
	"crypto/rand"
	"strings"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	coordination "k8s.io/client-go/kubernetes/typed/coordination/v1"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/leaderelection"
	"k8s.io/client-go/tools/leaderelection/resourcelock"
)

// openClientGo uses the timings of the Kubernetes control plane, and releases the Lease on a clean exit.
func openClientGo(urls []string, _ int) (lockFunc, error) {
	client, err := coordination.NewForConfig(&rest.Config{Host: urls[0]})
	return func(name string) (unlockFunc, error) {
		started, stopped := make(chan struct{}), make(chan struct{})
		elector, err := leaderelection.NewLeaderElector(leaderelection.LeaderElectionConfig{
			Lock: &resourcelock.LeaseLock{
				LeaseMeta:  metav1.ObjectMeta{Namespace: namespace, Name: strings.ToLower(name)},
				Client:     client,
				LockConfig: resourcelock.ResourceLockConfig{Identity: rand.Text()},
			},
			LeaseDuration: leaseDuration, RenewDeadline: 10 * time.Second, RetryPeriod: 2 * time.Second,
			ReleaseOnCancel: true,
			Callbacks: leaderelection.LeaderCallbacks{
				OnStartedLeading: func(context.Context) { close(started) },
				OnStoppedLeading: func() { close(stopped) },
			},
		})
		if err != nil {
			return nil, err
		}
		ctx, cancel := context.WithCancel(context.Background())
		go elector.Run(ctx)
		<-started
		return func() error {
			cancel()
			<-stopped
			return nil
		}, nil
	}, err
}
