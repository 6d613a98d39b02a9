package filelock

import "io/fs"

// Files inherit the directory's access control list, which the store does not check.

func inheritedOwners(fs.FileInfo) (uid, gid int) { return -1, -1 }

func ownerWarning(string) string { return "" }
