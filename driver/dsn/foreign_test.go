package dsn

import (
	"fmt"
	"strings"
	"testing"
)

func TestIgnoreUnknown(t *testing.T) {
	for _, tt := range []struct{ name, warning, problem string }{
		{name: "mode"},
		{name: "pool_timeout"},
		{name: "poolTimeout", warning: `"poolTimeout"`}, // resembles only an ignored parameter
		{name: "reWriteBatchedInserts", warning: `"reWriteBatchedInserts"`},
		{name: "createDatabaseIfNotExist", warning: `"createDatabaseIfNotExist"`},
		{name: "useReadAheadInput", warning: `"useReadAheadInput"`},
		{name: "Mode", problem: "did you mean mode?"},
		{name: "mod", problem: "did you mean mode?"},
		{name: "mdoe", problem: "did you mean mode?"},
		{name: "modes", problem: "did you mean mode?"},
		{name: "maxConns", problem: "did you mean max_conns?"},
		{name: "dbnane", problem: "did you mean dbname?"},
		{name: "requireSSL", problem: "TLS or authentication"},
		{name: "trustCertificateKeyStoreUrl", problem: "TLS or authentication"},
		{name: "authenticationPluginClassName", problem: "TLS or authentication"},
		{name: "kerberosServerName", problem: "TLS or authentication"},
	} {
		u := Parse("store://host?"+tt.name+"=secret", "1", "store")
		u.Param("mode")
		u.Param("max_conns")
		u.Ignore("pool_timeout")
		warnings := strings.Join(u.IgnoreUnknown("dbname"), "\n")
		err := u.Err()
		if (warnings == "") != (tt.warning == "") || !strings.Contains(warnings, tt.warning) {
			t.Errorf("%s: warnings = %q, want %q", tt.name, warnings, tt.warning)
		}
		if (err == nil) != (tt.problem == "") || !strings.Contains(fmt.Sprint(err), tt.problem) {
			t.Errorf("%s: error = %v, want %q", tt.name, err, tt.problem)
		}
		if strings.Contains(fmt.Sprint(warnings, err), "secret") {
			t.Errorf("%s: a message quotes the value", tt.name)
		}
	}
}
