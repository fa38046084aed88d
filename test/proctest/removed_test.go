//go:build unix

package proctest

import (
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/starling-db/starling/storage"
	"github.com/starling-db/starling/test/long"
	"github.com/starling-db/starling/test/probe"
)

// TestWaitWhenRemoved checks that a node that was removed as lost exits only by default.
func TestWaitWhenRemoved(t *testing.T) {
	long.Test(t)
	c := New(t, Options{Nodes: 1})
	n := c.Node(0)
	c.Terminate(WaitTimeout, 0)
	if err := os.WriteFile(filepath.Join(n.Dir, string(storage.LostMarker)), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	wantStartFailure(t, n, "permanently lost")

	n.Args = append(n.Args, "--wait-when-removed", "on")
	if err := n.Start(); err != nil {
		t.Fatal(err)
	}
	c.Within(WaitTimeout, "the process is idle", func() bool { return strings.Contains(n.ReadLog(), "stays idle") })
	if probe.Ready(t.Context(), n.Addrs) == nil {
		t.Error("the removed node is ready")
	}
	if code, err := n.Wait(time.Second); err == nil {
		t.Fatalf("the idle process exited with code %d", code)
	}
	if err := n.Signal(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	if code, err := n.Wait(WaitTimeout); code != 1 || err != nil {
		t.Errorf("after SIGTERM: exit code %d, %v; want 1", code, err)
	}
}
