//go:build unix && !linux && !darwin

package supervise

import (
	"errors"

	"golang.org/x/sys/unix"
)

const continuousClock = unix.CLOCK_MONOTONIC

func checkProcessTable() error { return errors.New("this requires Linux, macOS or Windows") }

func processTable() []process { return nil }
