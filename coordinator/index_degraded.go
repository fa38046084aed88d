package coordinator

import (
	"context"
	"slices"
	"time"

	"github.com/starling-db/starling/ring"
)

// localIndexQuorumWait is far longer than a hedge delay, because a degraded read can miss acknowledged
// writes. A busy owner should not cause one.
const localIndexQuorumWait = time.Second

// survivorState is the progress of the search for a survivor: a complete replica whose entries stand
// for a partition that has no quorum. See IndexRequest.AllowDegraded.
type survivorState int

const (
	noSurvivor      survivorState = iota
	survivorPending               // an owner that may qualify has yet to answer
	survivorFound
)

// findSurvivor looks for a survivor of the partition of s.
//
// A survivor only supplies entries. Each entry's item is still read from a majority, so even a stale
// entry in a partition without a quorum fails the query. Only the queries of DynamoDB's global indexes
// accept a survivor.
func (t *indexTally) findSurvivor(s *indexOwnerSet) survivorState {
	state := noSurvivor
	// During a rebalance, every write goes to both layouts, so a current owner can stand for both. An owner
	// in only the next layout cannot: it may be empty without listing the partition as streaming.
	for _, node := range s.currentOwners {
		_, asked := t.setsByNode[node]
		answer, answered := t.answers[node]
		switch {
		case answered && answer.isCompleteIn(s.partition):
			return survivorFound
		case asked && !answered:
			state = survivorPending
		}
	}
	return state
}

func (t *indexTally) lacksQuorum() bool {
	return slices.ContainsFunc(t.sets, func(s indexOwnerSet) bool { return !s.isSatisfied() })
}

// indexQuorumWait returns how long a read that may be degraded waits for silent owners that the failure
// detector has yet to notice. It leaves most of the request's time for reading the candidates.
func (c *Coordinator) indexQuorumWait(ctx context.Context, epoch *ring.Epoch, t *indexTally) time.Duration {
	wait := localIndexQuorumWait
	for node := range t.setsByNode {
		wait = max(wait, localIndexQuorumWait+c.crossDCAllowance(epoch, node))
	}
	if deadline, ok := ctx.Deadline(); ok {
		wait = min(wait, time.Until(deadline)/4)
	}
	return wait
}
