package mysqltest

import (
	"os"
	"path/filepath"
	"strings"

	"github.com/holdfast-go/holdfast/internal/testserver"
)

const galeraLibrary = "/usr/lib/galera/libgalera_smm.so"

// transferScript is a state snapshot transfer between members on one host. MariaDB's own scripts would need its full
// package and rsync. The server runs it on both sides and acts on the lines that it prints. The joiner's address is its
// data directory, to which the donor copies its files and then the position in the cluster's history that they have.
const transferScript = `#!/bin/sh
set -e
while [ $# -gt 0 ]; do
  case $1 in
  --role) role=$2 ;;
  --address) joiner=$2 ;;
  --datadir) cd "$2" ;;
  esac
  shift
done
await() {
  until [ -s "$1" ]; do
    kill -0 $PPID
    sleep 0.1
  done
}
if [ "$role" = joiner ]; then
  echo "ready $PWD"
  await position
  cat position
  exit
fi
rm -f tables_flushed
echo "flush tables"
await tables_flushed
cp -R ib* aria_log* mysql test "$joiner"
echo continue
cp tables_flushed "$joiner/position"
echo "done $(cat tables_flushed)"
`

// StartGalera starts a Galera cluster of the system's MariaDB, with the given number of members and additional options.
// The caller must close each member, and cannot restart one.
func StartGalera(size int, args ...string) ([]*Server, error) {
	binary, err := mariaDBGroup.Program("mariadbd")
	if err != nil {
		return nil, err
	}
	if _, err := os.Stat(galeraLibrary); err != nil {
		return nil, mariaDBGroup.Missing(galeraLibrary)
	}
	scripts, err := os.MkdirTemp("", "mysqltest")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(scripts) //nolint:errcheck // only a temporary file remains
	if err := os.WriteFile(filepath.Join(scripts, "wsrep_sst_copy"), []byte(transferScript), 0o700); err != nil {
		return nil, err
	}
	in := installation{binary: binary, mariaDB: true, env: []string{"PATH=" + scripts + ":" + os.Getenv("PATH")}}

	var members []*Server
	var peers []string // the first member has none, and so founds the cluster
	for range size {
		groupAddr := testserver.Addr(testserver.FreePort())
		transferAddr := testserver.Addr(testserver.FreePort())
		s, err := start(in, append([]string{
			"--wsrep-on=ON", "--wsrep-provider=" + galeraLibrary, "--binlog-format=ROW", "--wsrep-sst-method=copy",
			"--wsrep-cluster-address=gcomm://" + strings.Join(peers, ","), "--wsrep-node-address=" + groupAddr,
			"--wsrep-provider-options=gcache.size=8M;gmcast.listen_addr=tcp://" + groupAddr +
				";ist.recv_addr=" + transferAddr,
		}, args...))
		if err != nil {
			for _, member := range members {
				member.Close()
			}
			return nil, err
		}
		members = append(members, s)
		peers = append(peers, groupAddr)
	}
	return members, nil
}
