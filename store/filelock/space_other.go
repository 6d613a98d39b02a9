//go:build !linux && !darwin && !windows

package filelock

import "github.com/holdfast-go/holdfast/driver"

// measureSpace reports nothing, because this system has no file locks that the store could use.
func measureSpace(string) driver.Space { return driver.Space{} }
