package filelock

import (
	"io/fs"
	"os"
)

// permissions are what a new file inherits from its directory.
type permissions struct {
	mode     fs.FileMode
	uid, gid int // -1 if the file needs no change
}

func permissionsOf(dir fs.FileInfo) permissions {
	// Windows uses the read-only attribute of a directory for other purposes, so do not inherit that.
	p := permissions{mode: dir.Mode().Perm()&0o666 | 0o600}
	p.uid, p.gid = inheritedOwners(dir)
	return p
}

// isShared reports whether several users can write to the files.
func (p *permissions) isShared() bool { return p.mode&0o022 != 0 }

// apply gives a new file the permissions, whatever the umask.
func (p *permissions) apply(f *os.File) error {
	if p.uid != -1 || p.gid != -1 {
		_ = f.Chown(p.uid, p.gid) // fails for a user outside the group, who then shares the file as everybody does
	}
	return f.Chmod(p.mode)
}
