package embedded

import (
	"crypto/fips140"
	"errors"
)

// checkFIPS returns an error if etcd would panic, because this process may use only approved algorithms.
func checkFIPS() error {
	if fips140.Enforced() {
		return errors.New("the embedded store cannot run with GODEBUG=fips140=only, because etcd derives its IDs " +
			"with SHA-1: use fips140=on, or name another store with --store")
	}
	return nil
}
