package cli

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/test/long"
)

// TestDataTypesInBackupsAndExports passes a counter and a map through a restore drill, export, import
// and undo.
func TestDataTypesInBackupsAndExports(t *testing.T) {
	long.Test(t)
	withDrillCluster(t, func(t *testing.T, c cli) {
		want := func(line, output string) {
			t.Helper()
			if got := strings.TrimSpace(c.mustRun(t, strings.Fields(line)...)); got != output {
				t.Errorf("%s printed %q, want %q", line, got, output)
			}
		}
		c.mustRun(t, "counter", "add", "visits", "5")
		c.mustRun(t, "counter", "add", "visits", "2")
		c.mustRun(t, "map", "set", "user", "name", "Ann")
		for _, bucket := range []string{"counters", "collections"} {
			d := parseDrillReport(t, c.run(t, "drill", "restore", bucket, "-o", "json"))
			if len(d.Problems) > 0 || d.Restore.Compared != 2 { // the item and the drill's marker
				t.Errorf("the restore drill of %s: %+v", bucket, d)
			}
			file := filepath.Join(t.TempDir(), "export")
			if err := os.WriteFile(file, []byte(c.mustRun(t, "export", bucket, "-o", "json")), 0o600); err != nil {
				t.Fatal(err)
			}
			for range 2 { // a repeated import must not add the values again
				c.mustRun(t, "import", bucket+"-copy", file, "--state", filepath.Join(t.TempDir(), "state"))
			}
		}
		c.mustRun(t, "counter", "add", "visits", "1", "-b", "counters-copy")
		want("counter get visits -b counters-copy", "8")
		want("map get user name -b collections-copy", "Ann")

		time.Sleep(10 * time.Second) // fake time
		c.mustRun(t, "map", "set", "user", "name", "Bob")
		time.Sleep(5 * time.Second)
		c.mustRun(t, "undo", "collections", "--from", "8s", "--to", "1s", "--apply")
		want("map get user name", "Ann")
		if r := c.run(t, "undo", "counters", "--from", "8s", "--to", "1s", "--apply"); r.code != cmdenv.ExitUsage {
			t.Errorf("undo of a counter bucket: %+v", r)
		}
	})
}
