//go:build integration

package mysqllock_test

import (
	"database/sql"
	"testing"

	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
	"github.com/holdfast-go/holdfast/internal/fixtures/tier"
)

func TestLossBlamesExhaustedPool(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	const poolSize = 4
	db := flavors["MariaDB"].start(t).admin
	db.SetMaxOpenConns(poolSize)
	storetest.WantLossBlamesPool(t, wrap(t, db), func() func() {
		var conns []*sql.Conn
		for range poolSize {
			conn, err := db.Conn(t.Context())
			must(t, err)
			conns = append(conns, conn)
		}
		return func() {
			for _, conn := range conns {
				must(t, conn.Close())
			}
		}
	})
}
