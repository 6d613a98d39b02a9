//go:build linux && integration && !clientgo

package main

import "errors"

// openClientGo fails unless the peer was compiled in. Package leaderelection imports the clients for every Kubernetes
// API, which would add minutes to building and linting the repository.
func openClientGo([]string, int) (lockFunc, error) {
	return nil, errors.New("this peer requires -tags=integration,clientgo")
}
