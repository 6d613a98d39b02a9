//go:build unix

package main

import (
	"testing"

	"github.com/holdfast-go/holdfast/examples/internal/exampletest"
)

func TestMain(m *testing.M) { exampletest.Main(m, main) }

func TestHandlesSIGTERM(t *testing.T) { exampletest.TerminateWhileConnecting(t, "postgres") }
