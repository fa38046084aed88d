package coordinator

import (
	"context"
	"slices"
	"time"

	"github.com/starling-db/starling/coordinator/quorum"
	"github.com/starling-db/starling/internal/protocol/register"
	"github.com/starling-db/starling/ring"
)

// voteRecorder records the Paxos messages and votes of a request for its trace.
type voteRecorder struct {
	traceRecorder
	traceIndexes [ring.MaxPlacedReplicas * 2]int32 // per replica: trace entry of the last message
	nodeFailures []NodeFailure
	// nodes lists the recipients of the messages, and traceEntry.replicaIndex is an index into it.
	// Placement indexes cannot be used, because they refer to different nodes after a ring change.
	nodes    []ring.NodeID
	nodesBuf [ring.MaxReplicas]ring.NodeID // inline storage for nodes; avoids an allocation
}

func newVoteRecorder() voteRecorder {
	return voteRecorder{traceRecorder: traceRecorder{start: time.Now()}}
}

// actionByKind maps each kind of Paxos message to its label in a trace.
var actionByKind = map[register.MessageKind]traceAction{
	register.Query: actionRead, register.Prepare: actionPrepare, register.Accept: actionAccept,
}

// recordBroadcast records a message to the owners that are not in skipped.
func (p *voteRecorder) recordBroadcast(pl *placement, kind register.MessageKind, skipped quorum.ReplicaSet) {
	if p.nodes == nil {
		p.nodes = p.nodesBuf[:0]
	}
	for replica, id := range pl.nodes[:pl.numOwners] {
		if skipped.Has(replica) {
			continue
		}
		at := slices.Index(p.nodes, id)
		if at < 0 {
			at = len(p.nodes)
			p.nodes = append(p.nodes, id)
		}
		p.traceIndexes[replica] = int32(p.recordSend(traceEntry{replicaIndex: uint8(at), action: actionByKind[kind]}))
	}
}

// recordVote adds an owner's response to the trace entry of the last message sent to that owner.
func (p *voteRecorder) recordVote(v vote) {
	cause := 0
	if v.err != nil {
		p.nodeFailures = append(p.nodeFailures, NodeFailure{Err: v.err})
		cause = len(p.nodeFailures)
	}
	p.recordAnswer(int(p.traceIndexes[v.replica]), cause)
}

// trace returns the trace for one request, or nil if none is wanted. All requests in a Paxos batch
// share the recorded messages.
func (p *voteRecorder) trace(
	ctx context.Context, c *Coordinator, pl *placement, count quorum.Count, explain bool,
) *Trace {
	p.explain = explain
	return p.finish(ctx, c, pl, true, count, p.nodeFailures, func(m traceEntry) (node, hintFor ring.NodeID, fallback bool) {
		return p.nodes[m.replicaIndex], ring.NodeID{}, false
	})
}
