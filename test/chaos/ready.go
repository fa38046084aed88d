package chaos

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/starling-db/starling/internal/base/workers"
)

// Timeouts for the recovery after the last fault.
const (
	// drainTimeout is how long hinted handoff may take.
	drainTimeout = 120 * time.Second
	// stopTimeout is how long a graceful shutdown may take.
	stopTimeout = 60 * time.Second
)

// awaitAllReady restarts stopped nodes and waits until every node accepts requests.
func awaitAllReady(ctx context.Context, c Cluster, limit time.Duration) (time.Duration, error) {
	start := time.Now()
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	for {
		var errs []error
		for i := range c.Size() {
			if err := c.Start(i); err != nil {
				errs = append(errs, fmt.Errorf("start %s: %w", nodeName(i), err))
			} else if err := c.Ready(ctx, i); err != nil {
				errs = append(errs, fmt.Errorf("%s: %w", nodeName(i), err))
			}
		}
		if len(errs) == 0 {
			return time.Since(start), nil
		}
		if !workers.Sleep(ctx, pollInterval) {
			return time.Since(start), fmt.Errorf("not all nodes are ready after %v: %w", limit, errors.Join(errs...))
		}
	}
}
