// Package quorumcount checks the acknowledgement counts in write responses. A quorum of W requires W
// distinct nodes, and a strict quorum requires W distinct owners.
package quorumcount

import (
	"fmt"

	"github.com/starling-db/starling/test/history"
)

// Name identifies the checker in violations and in history.Coverage.
const Name = "quorumcount"

const nodesNotListed history.Excuse = "nodes not listed"

// Check reports responses that count more acknowledgements than replicas, fewer than the requested
// quorum, or more than the distinct nodes in Op.AckedBy, if that is recorded. Each acknowledged write
// is one case for its counts, and one for its list of nodes.
func Check(run *history.Run) (out []history.Violation) {
	tally := run.Coverage.Tally(Name)
	for i := range run.Ops {
		op := &run.Ops[i]
		if op.Kind == history.Read || op.Outcome != history.Done {
			continue
		}
		if tally.Judge(1); len(op.AckedBy) == 0 {
			tally.Count(nodesNotListed, 1)
		} else {
			tally.Judge(1)
		}
		if fault := ackCountProblem(op, run.Buckets[op.Key.Bucket].N); fault != "" {
			out = append(out, history.Violation{Checker: Name, Key: op.Key, Op: op.Index, Message: fault})
		}
	}
	return out
}

func ackCountProblem(op *history.Op, n int) string {
	switch {
	case op.Acks < op.Quorum:
		return fmt.Sprintf("write succeeded with %d acknowledgements, but the quorum is %d", op.Acks, op.Quorum)
	case op.Acks > n:
		return fmt.Sprintf("write reports %d acknowledgements for %d replicas", op.Acks, n)
	case op.Fallbacks > op.Acks:
		return fmt.Sprintf("write reports %d fallbacks among %d acknowledgements", op.Fallbacks, op.Acks)
	case op.Strict && op.Fallbacks > 0:
		return fmt.Sprintf("%d fallbacks count towards a strict quorum", op.Fallbacks)
	case len(op.AckedBy) == 0:
		return "" // the client did not request the list of nodes
	}
	nodes, owners := map[string]bool{}, map[string]bool{}
	for _, a := range op.AckedBy {
		nodes[a.Node] = true
		if !a.Fallback {
			owners[a.Node] = true
		}
	}
	switch {
	case len(nodes) < op.Acks:
		return fmt.Sprintf("write reports %d acknowledgements from %d distinct nodes: %v",
			op.Acks, len(nodes), op.AckedBy)
	case len(owners) < op.Acks-op.Fallbacks:
		return fmt.Sprintf("write reports %d owner acknowledgements, but %d owners acknowledged: %v",
			op.Acks-op.Fallbacks, len(owners), op.AckedBy)
	}
	return ""
}
