// Package lockstep keeps a program from mixing minor versions of Holdfast's modules.
//
// The stores and the server are separate modules, but import this module's internal packages, which any minor release
// may change. Each of them therefore refers to the constant below, whose name contains the minor version. If only some
// are upgraded, the compiler reports that name as undefined. gRPC's SupportPackageIsVersion constants do the same.
package lockstep

// UpgradeAllHoldfastModulesTogether_v0_1 is renamed by scripts/release. If the compiler reports such a name as
// undefined, upgrade every module under github.com/holdfast-go/holdfast in your go.mod to the same version.
const UpgradeAllHoldfastModulesTogether_v0_1 = true //nolint:revive // the version must be legible
