//go:build unix

package compat

import (
	"strings"
	"testing"

	"github.com/starling-db/starling/test/compat/release"
	"github.com/starling-db/starling/test/long"
	"github.com/starling-db/starling/test/proctest"
)

// TestLinearizableRequiresUpgrade verifies that a linearizable bucket can be created only after all
// nodes are upgraded. Until then, a node can be downgraded. Once its data directory holds an item
// of such a bucket, the earlier release refuses to start on it.
func TestLinearizableRequiresUpgrade(t *testing.T) {
	long.Test(t)
	t.Parallel()
	earlier := earlierRelease(t, release.First)
	currentBinary, err := proctest.Binary()
	if err != nil {
		t.Fatal(err)
	}
	c := proctest.New(t, proctest.Options{Name: "linear", Nodes: 2, Binary: earlier.starling})
	run := func(args ...string) commandResult { return runCommand(t, currentBinary, c.Node(0).Client, args...) }
	restart := func(i int, binary string) {
		c.Terminate(proctest.WaitTimeout, i)
		c.Node(i).Process.Binary = binary
		c.Restart(i)
		c.WaitReady()
	}
	restart(0, currentBinary)
	// The CLI may send the request to either node.
	if got := run("bucket", "create", "line", "--conflict", "linear"); got.code == 0 || !strings.Contains(got.stderr, "upgrade") {
		t.Errorf("creating a linearizable bucket with an old node: exit %d: %s; want an upgrade error", got.code, got.stderr)
	}
	if got := run("put", "greeting", "hello", "-w", "all"); got.code != 0 {
		t.Error(got.stderr)
	}
	for _, binary := range []string{currentBinary, earlier.starling, currentBinary} {
		restart(1, binary)
	}
	c.Within(proctest.WaitTimeout, "a linearizable bucket is created", func() bool { return run("bucket", "create", "line", "--conflict", "linear").code == 0 })
	if got := run("number", "add", "visits", "1", "-b", "line"); got.code != 0 {
		t.Error(got.stderr)
	}
	last := c.Node(1)
	c.Terminate(proctest.WaitTimeout, 1)
	if got := runCommand(t, earlier.starling, "", last.Process.Args...); got.code != 1 || !strings.Contains(got.stderr, "has format 2") {
		t.Errorf("the earlier release did not reject the directory's format: exit %d: %s", got.code, got.stderr)
	}
	c.Restart(1)
	c.WaitReady()
	if got := runCommand(t, currentBinary, last.Client, "get", "greeting"); got.stdout != "hello" {
		t.Errorf("get after restarting the current version: got %q, want hello: %s", got.stdout, got.stderr)
	}
}
