package cli

import (
	"strings"
	"testing"
	"testing/synctest"

	"github.com/starling-db/starling/test/memcluster"
)

// Both spellings of the linearizable policy are accepted. Human-readable output uses the long one,
// and JSON output keeps the short one.
func TestLinearizablePolicySpellings(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := cli{cluster: memcluster.Start(t, 1)}
		for _, policy := range []string{"linearizable", "linear"} {
			if out := c.mustRun(t, "bucket", "create", "accounts", "--conflict", policy); !strings.Contains(out,
				" linearizable ") {
				t.Errorf("--conflict %s: table is %q", policy, out)
			}
			out := c.mustRun(t, "bench", "-b", "accounts", "--conflict", policy, "--items", "1",
				"--load-only", "-o", "json")
			if strings.Contains(out, "linearizable") {
				t.Errorf("bench --conflict %s: JSON is %q", policy, out)
			}
		}
		if out := c.mustRun(t, "bucket", "list", "-o", "json"); !strings.Contains(out, `"conflict":"linear"`) {
			t.Errorf("JSON is %q", out)
		}
		if out := c.mustRun(t, "__complete", "scan", ""); !strings.Contains(out, "accounts\tN=1, linearizable\n") {
			t.Errorf("completions are %q", out)
		}
	})
}
