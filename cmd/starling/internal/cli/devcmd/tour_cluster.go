package devcmd

import (
	"context"
	"fmt"
	"os"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/internal/tools/spawn"
)

// newTourCluster configures the tour's servers without starting them. Each server is a separate
// process, so that the tour can kill one. fail is called if a server exits unexpectedly.
func newTourCluster(dir string, fail context.CancelCauseFunc) (*spawn.Cluster, error) {
	binary, err := os.Executable()
	if err != nil {
		return nil, fmt.Errorf("failed to locate the starling executable: %w", err)
	}
	c, err := spawn.NewCluster(spawn.Options{
		Nodes: tourNodes, Name: "tour", Binary: binary, Dir: dir, OwnProcessGroup: true,
		// Wait longer than usual for slow replicas. Otherwise, on a busy machine, a fallback could
		// replace a healthy owner, and a command's output would contradict the tour's explanation.
		Args: []string{"--slow-replica", "5s", "--cache-bytes", "16MiB", "--memtable-bytes", "16MiB", "--drills", "on"},
	})
	if err != nil {
		return nil, err
	}
	for _, n := range c.Servers {
		n.OnUnexpectedExit = func(*os.ProcessState) { fail(&serverExitError{name: n.Name, log: n.Tail(5)}) }
	}
	return c, nil
}

// serverExitError reports a server that exited unexpectedly.
type serverExitError struct{ name, log string }

func (e *serverExitError) Error() string {
	return fmt.Sprintf("server %s exited unexpectedly; its last log lines were:\n%s", e.name, e.log)
}

// stopGracePeriod is how long a server may take to shut down gracefully before it is killed.
const stopGracePeriod = 20 * time.Second

// stopTourCluster kills all servers. If graceful is set, it first gives them time to shut down
// cleanly. The tour sets graceful when it keeps the servers' data (--keep).
func stopTourCluster(c *spawn.Cluster, graceful bool) {
	if graceful {
		_ = spawn.StopAll(c.Servers, stopGracePeriod) // killing a server that times out is harmless
	}
	for _, n := range c.Servers {
		n.Kill()
	}
}

// awaitDiscovery waits until every server sees all servers as alive and ready.
func (t *tour) awaitDiscovery(ctx context.Context) error {
	var group errgroup.Group
	for _, n := range t.cluster.Servers {
		group.Go(func() error {
			return retry(ctx, func(ctx context.Context) error { return awaitPeersReady(ctx, n.Client, tourNodes) })
		})
	}
	if err := group.Wait(); err != nil {
		return fmt.Errorf("not all servers have discovered each other: %w", err)
	}
	return nil
}

// retry calls attempt until it succeeds. After tourTimeout, it returns the last error.
func retry(ctx context.Context, attempt func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, tourTimeout)
	defer cancel()
	var last error
	for {
		err := attempt(ctx)
		if err == nil {
			return nil
		}
		if ctx.Err() == nil || last == nil {
			last = err // prefer a real failure to one caused by the deadline
		}
		if !workers.Sleep(ctx, pollInterval) {
			return fmt.Errorf("timed out after %v: %w", tourTimeout, last)
		}
	}
}
