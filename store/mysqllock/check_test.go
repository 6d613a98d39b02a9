package mysqllock

import (
	"errors"
	"testing"

	"github.com/holdfast-go/holdfast/driver"
)

func TestUnsupportedServers(t *testing.T) {
	for _, tt := range []struct {
		mode, name, value string
		want              error
	}{
		{modeLease, "version", "5.7.44", driver.ErrUnsupported},
		{modeLease, "version", "10.6.1-MariaDB", driver.ErrUnsupported},
		{modeLease, "version", "11.4.2-MariaDB", nil},
		{modeLease, "sql_mode", "ORACLE,SIMULTANEOUS_ASSIGNMENT", driver.ErrUnsupported},
		{modeLease, "tx_isolation", "READ-UNCOMMITTED", driver.ErrUnsupported},
		{modeLease, "transaction_isolation", "READ-UNCOMMITTED", driver.ErrUnsupported},
		{modeLease, "wsrep_cluster_size", "3", nil},
		{modeSession, "wsrep_cluster_size", "3", driver.ErrUnsupported},
		{modeRow, "kill_idle_transaction", "5", driver.ErrUnsupported},
	} {
		s := &serverConfig{vars: map[string]string{"version": "8.4.2", "autocommit": "ON"}}
		s.vars[tt.name] = tt.value
		if err := s.check(tt.mode); !errors.Is(err, tt.want) {
			t.Errorf("mode=%s with %s = %s: got %v, want %v", tt.mode, tt.name, tt.value, err, tt.want)
		}
	}
}
