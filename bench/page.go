//go:build linux

package main

import "errors"

func render(string) error { return errors.ErrUnsupported }
