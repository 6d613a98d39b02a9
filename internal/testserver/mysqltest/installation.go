package mysqltest

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
)

const initSQL = `FLUSH PRIVILEGES;
CREATE DATABASE test;
CREATE USER root@'%';
GRANT ALL ON *.* TO root@'%' WITH GRANT OPTION;
`

// An installation is a server binary.
type installation struct {
	binary  string
	mariaDB bool
	env     []string // additional environment variables for the server
}

// options returns the options for a small server that keeps its files under dir.
func (in installation) options(dir string) []string {
	common := []string{
		"--no-defaults", "--user=root", "--datadir=" + filepath.Join(dir, "data"), "--tmpdir=" + dir,
		"--skip-name-resolve", "--skip-log-bin", "--innodb-buffer-pool-size=64M", "--innodb-use-native-aio=OFF",
	}
	if in.mariaDB {
		return append(common, "--innodb-log-file-size=16M")
	}
	return append(common, "--innodb-redo-log-capacity=32M", "--innodb-log-writer-threads=OFF", "--loose-mysqlx=OFF")
}

var templateMu sync.Mutex

// template returns an initialized data directory for servers to copy. Initialization takes several seconds, so the
// directory is cached between test runs.
func (in installation) template() (string, error) {
	templateMu.Lock()
	defer templateMu.Unlock()
	binary, err := os.Stat(in.binary)
	if err != nil {
		return "", err
	}
	key := sha256.Sum256(fmt.Append(nil, binary.Size(), binary.ModTime().Unix(), os.Getuid(), in.options(""), initSQL))
	template := filepath.Join(os.TempDir(), fmt.Sprintf("holdfast-mysqltest-%x", key[:8]))
	if _, err := os.Stat(template); err == nil {
		return template, nil
	}

	dir, err := os.MkdirTemp("", "mysqltest")
	if err != nil {
		return "", err
	}
	defer os.RemoveAll(dir) //nolint:errcheck // only temporary files remain
	if err := in.initialize(dir); err != nil {
		return "", err
	}
	err = os.Rename(filepath.Join(dir, "data"), template)
	if errors.Is(err, fs.ErrExist) { // another process finished first
		err = nil
	}
	return template, err
}

// initialize creates a data directory under dir.
func (in installation) initialize(dir string) error {
	script := filepath.Join(dir, "init.sql")
	if err := os.WriteFile(script, []byte(initSQL), 0o600); err != nil {
		return err
	}
	cmd := exec.Command(in.binary, append(in.options(dir), "--initialize-insecure", "--init-file="+script)...)
	if in.mariaDB {
		cmd = exec.Command("mariadb-install-db", append(in.options(dir),
			"--auth-root-authentication-method=normal", "--skip-test-db", "--extra-file="+script)...)
	}
	if output, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("initialize data directory: %w: %s", err, output)
	}
	// Each copy must generate its own server UUID, or the servers cannot replicate from each other.
	return os.RemoveAll(filepath.Join(dir, "data", "auto.cnf"))
}
