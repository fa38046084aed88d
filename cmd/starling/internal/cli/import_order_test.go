package cli

import (
	"strconv"
	"testing"
	"testing/synctest"

	"github.com/starling-db/starling/test/memcluster"
)

func TestImportKeepsLastRowOfKey(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := cli{cluster: memcluster.Start(t, 3)}
		var rows string
		for i := range 10 {
			c.mustRun(t, "set", "k", strconv.Itoa(i))
			rows += c.mustRun(t, "export", "default", "-o", "json")
		}
		c.stdin = rows
		for _, policy := range []string{"siblings", "lww", "linearizable", "merge", "counter"} {
			c.mustRun(t, "bucket", "create", policy, "--conflict", policy)
			c.mustRun(t, "import", policy, "-", "--allow-duplicate-keys")
			if got := c.mustRun(t, "get", "k", "-b", policy); got != "9" {
				t.Errorf("%s: got %q, want the last row's value 9", policy, got)
			}
		}
	})
}
