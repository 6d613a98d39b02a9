// Command etcd is the etcd server used by the tests. With "snapshot" as its first argument, it runs that etcdutl
// command instead.
//
// It is a separate module so that the tests do not depend on the server's packages. The upstream commands cannot be
// built with go install because their modules contain replace directives.
package main

import (
	"os"

	"go.etcd.io/etcd/etcdutl/v3/etcdutl"
	"go.etcd.io/etcd/server/v3/etcdmain"
)

func main() {
	if len(os.Args) < 2 || os.Args[1] != "snapshot" {
		etcdmain.Main(os.Args)
		return
	}
	snapshot := etcdutl.NewSnapshotCommand()
	snapshot.SetArgs(os.Args[2:])
	if snapshot.Execute() != nil {
		os.Exit(1)
	}
}
