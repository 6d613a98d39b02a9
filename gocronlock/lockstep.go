package gocronlock

import "github.com/holdfast-go/holdfast/internal/lockstep"

// If this does not compile, your go.mod mixes minor versions of Holdfast's modules. Give them all the same version.
const _ = lockstep.UpgradeAllHoldfastModulesTogether_v0_1
