package drivertest

import (
	"testing"

	"github.com/holdfast-go/holdfast/store/memlock"
)

func TestMain(m *testing.M) { Main(m, openRemote) }

func TestConformance(t *testing.T) { Run(t, serve(t, memlock.New()).server(0)) }
