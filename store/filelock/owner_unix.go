//go:build unix

package filelock

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"syscall"
)

// inheritedOwners returns the user and the group to give to new files in dir, or -1 for either. Files that root leaves
// in a user's directory, as after "sudo holdfast break", would otherwise shut that user out.
func inheritedOwners(dir fs.FileInfo) (uid, gid int) {
	stat, _ := dir.Sys().(*syscall.Stat_t)
	uid, gid = -1, -1
	if os.Geteuid() == 0 && stat.Uid != 0 {
		uid = int(stat.Uid)
	}
	if int(stat.Gid) != os.Getegid() {
		gid = int(stat.Gid)
	}
	return uid, gid
}

// ownerWarning returns a warning if another user controls dir because that user was the first to create it, or a
// directory or link that leads to it, in a place such as /tmp. Otherwise it returns "".
func ownerWarning(dir string) string {
	resolved, _ := filepath.EvalSymlinks(dir)
	groups, _ := os.Getgroups()
	self := user{os.Geteuid(), append(groups, os.Getegid())}
	for _, path := range slices.Compact([]string{filepath.Clean(dir), resolved}) {
		for ; path != filepath.Dir(path); path = filepath.Dir(path) {
			var own, parent syscall.Stat_t
			if syscall.Lstat(path, &own) != nil || syscall.Stat(filepath.Dir(path), &parent) != nil {
				continue
			}
			if self.distrusts(&own, &parent) {
				return fmt.Sprintf("%s belongs to user %d, in a place where anybody could have created it, and that user can "+
					"remove locks and forge results. Name a directory in /var/lib or in your home directory, or make root "+
					"the owner.", path, own.Uid)
			}
		}
	}
	return ""
}

type user struct {
	uid    int
	groups []int
}

// distrusts reports whether a stranger may have put the directory or link own into parent.
func (u user) distrusts(own, parent *syscall.Stat_t) bool {
	const groupWrite, otherWrite = 0o020, 0o002
	switch {
	case parent.Mode&otherWrite == 0, own.Uid == 0, int(own.Uid) == u.uid:
		return false
	case own.Dev != parent.Dev: // a mount, such as a container's volume
		return false
	}
	// Only root or a member can give a directory to a group.
	isForOwnGroup := own.Mode&(groupWrite|otherWrite) == groupWrite && slices.Contains(u.groups, int(own.Gid))
	return !isForOwnGroup
}
