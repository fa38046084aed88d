package chaos

import (
	"context"
	"fmt"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/base/workers"
)

const (
	// convergenceTimeout is how long replicas may take to converge at the end of a run.
	convergenceTimeout = 30 * time.Second
	// convergencePoll is the pause between two comparisons.
	convergencePoll = 2 * time.Second
	// compareTimeout limits the comparison of two nodes.
	compareTimeout = 2 * time.Minute
)

// awaitConvergence compares all pairs of nodes, as `starling verify` does, until they agree.
func awaitConvergence(ctx context.Context, cl *client.Client) error {
	st, err := cl.Status(ctx, client.LocalOnly())
	if err != nil {
		return err
	}
	deadline := time.Now().Add(convergenceTimeout)
	for {
		differs, err := findDivergence(ctx, cl, st.Nodes)
		if err != nil {
			return err
		}
		if differs == "" {
			return nil
		}
		if time.Now().After(deadline) {
			return fmt.Errorf("replicas still differ %v after the final reads: %s", convergenceTimeout, differs)
		}
		workers.Sleep(ctx, convergencePoll)
	}
}

// findDivergence describes the first pair of nodes that differ. It returns "" if all agree.
func findDivergence(ctx context.Context, cl *client.Client, nodes []client.NodeStatus) (string, error) {
	for i, a := range nodes {
		for _, b := range nodes[i+1:] {
			found, err := cl.Compare(ctx, a.ID, b.ID, client.CompareScope{Look: true}, client.Timeout(compareTimeout))
			if err != nil {
				return "", fmt.Errorf("compare %s with %s: %w", a.Name, b.Name, err)
			}
			if found.Unlike > 0 {
				return fmt.Sprintf("%s and %s in %d items", a.Name, b.Name, found.Unlike), nil
			}
		}
	}
	return "", nil
}
