package filelock

import "syscall"

// isInMemory reports whether dir is on a tmpfs or a ramfs.
func isInMemory(dir string) bool {
	const tmpfsMagic, ramfsMagic = 0x01021994, 0x858458f6
	var stat syscall.Statfs_t
	if err := syscall.Statfs(dir, &stat); err != nil {
		return false
	}
	kind := uint32(stat.Type) // the field's type depends on the architecture
	return kind == tmpfsMagic || kind == ramfsMagic
}
