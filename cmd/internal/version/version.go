// Package version reports the version of the running program.
package version

import "runtime/debug"

// release is set with the linker's -X flag by GoReleaser and the Dockerfile.
var release string

// String returns a version such as "v0.1.0", or "unreleased" if the build recorded none.
func String() string {
	if release != "" {
		return release
	}
	if info, ok := debug.ReadBuildInfo(); ok && info.Main.Version != "" && info.Main.Version != "(devel)" {
		return info.Main.Version
	}
	return "unreleased"
}
