package devcmd

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/tools/humanize"
)

// The tour tells the user what the cluster did. The functions in this file verify those statements
// against the cluster's responses, and return an error if a statement is false.

// checkAlive checks that the given number of nodes are alive and ready.
func checkAlive(s *client.Status, nodes int) error {
	ready := 0
	for _, n := range s.Nodes {
		if n.Liveness == client.Alive && n.Ready {
			ready++
		}
	}
	if ready != nodes {
		return fmt.Errorf("%d nodes are alive and ready, expected %d", ready, nodes)
	}
	return nil
}

// checkAckCount checks that at least the given number of replicas acknowledged a write.
func checkAckCount(w *client.Written, replicas int) error {
	if w.Acknowledged < replicas {
		return fmt.Errorf("%s acknowledged the write, expected %d acknowledgments",
			humanize.Plural(w.Acknowledged, "node", "nodes"), replicas)
	}
	return nil
}

// checkNoSiblings checks that a write left no siblings.
func checkNoSiblings(w *client.Written) error {
	if w.Versions != 1 {
		return fmt.Errorf("the item has %d versions, expected 1", w.Versions)
	}
	return nil
}

// checkValues checks that a read returned exactly the given values, in any order.
func checkValues(r *client.Result, want ...string) error {
	var got []string
	for _, v := range r.Versions {
		got = append(got, string(v.Value))
	}
	slices.Sort(got)
	slices.Sort(want)
	if !slices.Equal(got, want) {
		return fmt.Errorf("the item has values %q, expected %q", got, want)
	}
	return nil
}

// checkFallback checks that a fallback node acknowledged a write on behalf of the unreachable
// owner, and returns the fallback's name.
func checkFallback(w *client.Written, owner string) (string, error) {
	if w.Explain == nil {
		return "", errors.New("the write response has no --explain trace")
	}
	for _, r := range w.Explain.Replicas {
		if r.Fallback && r.HintFor == owner && r.Outcome == "ok" {
			return r.Node, nil
		}
	}
	return "", fmt.Errorf("no fallback accepted the write for %s", owner)
}

// checkHint checks that holder stores a hint for target.
func checkHint(h *client.Hints, holder, target string) error {
	for _, s := range h.Hints {
		if s.Holder == holder && s.Target == target && s.Items > 0 {
			return nil
		}
	}
	return fmt.Errorf("%s stores no hints for %s", holder, target)
}

// checkNoHints checks that all nodes responded and that none stores a hint.
func checkNoHints(h *client.Hints) error {
	if len(h.Missing) > 0 {
		return fmt.Errorf("failed to list the hints on %s", strings.Join(h.Missing, ", "))
	}
	for _, s := range h.Hints {
		return fmt.Errorf("%s still stores %s for %s",
			s.Holder, humanize.Plural(int(s.Items), "hint", "hints"), s.Target)
	}
	return nil
}

// checkOwnerHasVersion checks the named owner's response to the read r. The owner must have
// returned exactly one version, identified by dot, and must not have needed read repair.
func checkOwnerHasVersion(r *client.Result, owner string, dot client.Dot) error {
	if r.Explain == nil {
		return errors.New("the read response has no --explain trace")
	}
	for _, row := range r.Explain.Replicas {
		if row.Node != owner || row.Fallback {
			continue
		}
		if row.Outcome != "ok" || row.Repaired || !slices.Equal(row.Versions, []client.Dot{dot}) {
			return fmt.Errorf("%s responded with status %s and versions %s, expected versions %s",
				owner, humanize.ReplicaOutcome(row), humanize.Dots(row.Versions), humanize.Dots([]client.Dot{dot}))
		}
		return nil
	}
	return fmt.Errorf("the read did not query %s", owner)
}

// checkOwnersResponded checks that the given number of owners, and no fallbacks, responded to a
// read.
func checkOwnersResponded(r *client.Result, owners int) error {
	if r.Answered != owners || r.Fallbacks > 0 {
		return fmt.Errorf("%s responded, %d of them as fallbacks; expected responses from %d owners",
			humanize.Plural(r.Answered, "node", "nodes"), r.Fallbacks, owners)
	}
	return nil
}
