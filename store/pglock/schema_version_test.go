package pglock

import (
	"crypto/sha256"
	"fmt"
	"strings"
	"testing"
)

// A change to the script reaches existing databases only if the version is raised.
func TestSchemaChangesWithItsVersion(t *testing.T) {
	const version, digest = 3, "fa336770d3762fce"
	got := fmt.Sprintf("%.8x", sha256.Sum256([]byte(strings.ReplaceAll(Schema, "\r\n", "\n"))))
	if schemaVersion != version || got != digest {
		t.Errorf("schema.sql has version %d and digest %s; if it has changed, "+
			"raise the version and update this test", schemaVersion, got)
	}
	for _, text := range []string{"'holdfast schema version %d'", "v_installed > %d "} {
		if want := fmt.Sprintf(text, schemaVersion); !strings.Contains(Schema, want) {
			t.Errorf("schema.sql does not contain %q", want)
		}
	}
}
