//go:build unix

package proctest

import (
	"errors"
	"net/http"
	"os"
	"path/filepath"
	"slices"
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

// TestWaitForOperator checks that each state that needs an operator ends the restart loop, also under a liveness probe.
func TestWaitForOperator(t *testing.T) {
	long.Test(t)
	c := New(t, Options{Nodes: 1})
	n := c.Node(0)
	c.Terminate(WaitTimeout, 0)
	statusOf := func(path string) int {
		resp, err := http.Get("http://" + n.Addrs.HTTP + path)
		if err != nil {
			return 0
		}
		defer resp.Body.Close()
		return resp.StatusCode
	}
	env := slices.Clip(n.Env)
	for marker, message := range map[storage.FenceMarker]string{
		storage.LostMarker: "permanently lost", storage.DuplicateMarker: "is a copy", storage.DamagedMarker: "keeps failing",
	} {
		path := filepath.Join(n.Dir, string(marker))
		if err := os.WriteFile(path, nil, 0o600); err != nil {
			t.Fatal(err)
		}
		n.Env = env
		wantStartFailure(t, n, message)
		n.Env = append(env, "WAIT_FOR_OPERATOR=on")
		if err := n.Start(); err != nil {
			t.Fatal(err)
		}
		c.Within(WaitTimeout, "the liveness probe passes", func() bool { return statusOf("/healthz") == http.StatusOK })
		if got := statusOf("/readyz?settled"); got != http.StatusServiceUnavailable {
			t.Errorf("%s: the readiness probe got status %d, want 503", marker, got)
		}
		if err := errors.Join(n.Signal(syscall.SIGTERM), os.Remove(path)); err != nil {
			t.Fatal(err)
		}
		if code, err := n.Wait(WaitTimeout); code != 1 || err != nil {
			t.Errorf("%s: after SIGTERM: exit code %d, %v; want 1", marker, code, err)
		}
	}
}
