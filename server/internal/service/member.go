package service

import (
	"context"
	"io"

	"github.com/holdfast-go/holdfast/internal/wire"
)

// Member describes one daemon of a cluster, as seen by the daemon that reports it.
type Member = wire.Member

// An EmbeddedStore is a store that runs inside the daemon. Package server documents its methods.
type EmbeddedStore interface {
	CheckStatus(ctx context.Context) (wire.Cluster, error)
	Snapshot(ctx context.Context) (snapshot io.ReadCloser, size int64, err error)
}
