//go:build unix

package compat

import (
	"strings"
	"testing"

	"github.com/starling-db/starling/test/compat/release"
	"github.com/starling-db/starling/test/long"
	"github.com/starling-db/starling/test/proctest"
)

// TestDataTypesRequireUpgrade verifies that counter and merge buckets can be created only after all
// nodes are upgraded, and that an earlier release then refuses to start.
func TestDataTypesRequireUpgrade(t *testing.T) {
	long.Test(t)
	for _, r := range release.All {
		if r.HasDataTypes {
			continue
		}
		earlier := earlierRelease(t, r)
		currentBinary, err := proctest.Binary()
		if err != nil {
			t.Fatal(err)
		}
		c := proctest.New(t, proctest.Options{Name: "types", Nodes: 2, Binary: earlier.starling})
		run := func(args ...string) commandResult { return runCommand(t, currentBinary, c.Node(0).Client, args...) }
		for i := range 2 {
			checkUnsupportedErrors(t, c, r, i)
			for _, policy := range []string{"counter", "merge"} {
				if got := run("bucket", "create", policy, "--conflict", policy); !strings.Contains(got.stderr, "upgrade") {
					t.Errorf("%v: creating a %s bucket with %d upgraded nodes: %+v", r, policy, i, got)
				}
			}
			c.Terminate(proctest.WaitTimeout, i)
			c.Node(i).Process.Binary = currentBinary
			c.Restart(i)
			c.WaitReady()
		}
		c.Within(proctest.WaitTimeout, "a counter bucket is created", func() bool {
			return run("bucket", "create", "counters", "--conflict", "counter").code == 0
		})
		run("counter", "add", "visits", "7")
		got := runCommand(t, earlier.starling, c.Node(0).Client, "get", "visits", "-b", "counters")
		if strings.TrimSpace(got.stdout) != "7" {
			t.Errorf("%v: the earlier CLI reads %+v, want 7", r, got)
		}
		c.Terminate(proctest.WaitTimeout, c.AllIndexes()...)
		if got := runCommand(t, earlier.starling, "", c.Node(1).Process.Args...); got.code != 1 ||
			!strings.Contains(got.stderr, "malformed cluster document") {
			t.Errorf("%v: the earlier release did not refuse the directory: %+v", r, got)
		}
	}
}
