package consensus

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/internal/protocol/paxos"
	"github.com/starling-db/starling/ring"
)

// TestHandleRejectsInvalidRequests checks that invalid requests are rejected and leave the acceptor's state unchanged.
func TestHandleRejectsInvalidRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestCluster(t, 3, 1, nil)
		d := w.nodes[0].decider
		good := w.beginRebalance(w.epoch(0), 0, 1)
		encoded := ring.AppendEpoch(nil, good)
		for name, c := range map[string]struct {
			from ring.NodeID
			req  *peerpb.Decide
		}{
			"empty request":             {nodeID(1), &peerpb.Decide{}},
			"zero sender ID":            {ring.NodeID{}, &peerpb.Decide{Step: 1, Instance: 1, Counter: 1}},
			"unknown step":              {nodeID(1), &peerpb.Decide{Step: 9, Instance: 1, Counter: 1}},
			"no counter":                {nodeID(1), &peerpb.Decide{Step: 1, Instance: 1}},
			"instance 0":                {nodeID(1), &peerpb.Decide{Step: 1, Counter: 1}},
			"high counter":              {nodeID(1), &peerpb.Decide{Step: 1, Instance: 1, Counter: 1 << 63}},
			"prepare from a non-member": {nodeID(3), &peerpb.Decide{Step: 1, Instance: 1, Counter: 1}},
			"no value":                  {nodeID(1), &peerpb.Decide{Step: 2, Instance: 1, Counter: 1}},
			"garbage":                   {nodeID(1), &peerpb.Decide{Step: 2, Instance: 1, Counter: 1, Value: []byte("garbage")}},
			"a large value":             {nodeID(1), &peerpb.Decide{Step: 2, Instance: 1, Counter: 1, Value: make([]byte, paxos.MaxValueBytes+1)}},
			"not the next epoch":        {nodeID(1), &peerpb.Decide{Step: 2, Instance: 1, Counter: 1, Value: ring.AppendEpoch(nil, must(good.Abort()))}},
			"current epoch":             {nodeID(1), &peerpb.Decide{Step: 2, Instance: 1, Counter: 1, Value: ring.AppendEpoch(nil, w.epoch(0))}},
			"accept from a non-member":  {nodeID(3), &peerpb.Decide{Step: 2, Instance: 1, Counter: 1, Value: encoded}},
		} {
			if reply, err := d.HandleAcceptorRequest(t.Context(), c.from, c.req); !errors.Is(err, ErrInvalidRequest) &&
				!errors.Is(err, paxos.ErrInvalidRequest) || reply != nil {
				t.Errorf("%s: %v, %v", name, reply, err)
			}
		}
		if raw, _ := w.nodes[0].store.Meta(acceptorRecordName); raw != nil {
			t.Error("an invalid request stored a promise")
		}
		for _, raw := range [][]byte{nil, []byte("garbage"), make([]byte, paxos.MaxValueBytes+1)} {
			if _, err := d.HandlePropose(t.Context(), &peerpb.ProposeEpoch{Value: raw}); !errors.Is(err,
				ErrInvalidRequest) {
				t.Errorf("invalid proposal of %d bytes: %v", len(raw), err)
			}
		}
		reply, err := w.nodes[3].decider.HandlePropose(t.Context(), &peerpb.ProposeEpoch{Value: encoded})
		if err != nil || reply.GetOutcome() != peerpb.ProposeEpochReply_OUTCOME_ELSEWHERE {
			t.Errorf("proposal forwarded to a non-acceptor: %v, %v", reply, err)
		}
		reply, err = d.HandlePropose(t.Context(),
			&peerpb.ProposeEpoch{Value: ring.AppendEpoch(nil, must(good.Abort()))})
		if err != nil || reply.GetOutcome() != peerpb.ProposeEpochReply_OUTCOME_INVALID {
			t.Errorf("proposal of an invalid successor epoch: %v, %v", reply, err)
		}
		for at := range 4 {
			if _, err := w.propose(at, must(good.Abort()), time.Second); !errors.Is(err, ring.ErrInvalidTransition) {
				t.Errorf("proposed at node %d: %v", at, err)
			}
		}
	})
}

// TestInvalidReplies checks that an acceptor with invalid replies is treated as unresponsive.
func TestInvalidReplies(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestCluster(t, 3, 0, nil)
		id := nodeID(2)
		ballot := func(r *peerpb.DecideReply) *peerpb.DecideReply { r.Counter, r.NodeId = 1, id[:]; return r }
		own := nodeID(0)
		for i, m := range []*peerpb.DecideReply{
			nil, {}, {Kind: 99}, {Kind: 1, Counter: 1, NodeId: []byte("short")}, ballot(&peerpb.DecideReply{Kind: 1}),
			{Kind: 1, Counter: 1 << 63, NodeId: own[:]}, {Kind: 2, Counter: 2, NodeId: own[:]},
			{Kind: 1, Counter: 1, NodeId: own[:], AcceptedCounter: 5, AcceptedNodeId: id[:]},
			{Kind: 1, Counter: 2, NodeId: own[:], AcceptedCounter: 1, AcceptedNodeId: id[:], Value: []byte("garbage")},
			{Kind: 4}, {Kind: 4, Document: []byte("garbage")}, {Kind: 6, Claims: []byte("garbage")},
		} {
			d := w.nodes[0].decider
			e := w.beginRebalance(w.epoch(0), 0, 1)
			in, err := nextInstance(w.nodes[0].manager.Snapshot())
			if err != nil {
				t.Fatal(err)
			}
			d.opts.Peers = fixedReplyPeers{m}
			step := paxos.Step{Action: paxos.Prepare, Ballot: paxos.Ballot{Counter: 2, Node: own}}
			if m.GetCounter() == 1 {
				step.Ballot.Counter = 1
			}
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			got, err := d.callAcceptor(ctx, &proposal{epoch: e, value: ring.AppendEpoch(nil, e), instance: in}, id, step)
			cancel()
			if err == nil && !(got.Kind == paxos.Accepted && m.GetCounter() == 2) {
				t.Errorf("invalid reply %d was accepted as %+v", i, got)
			}
		}
	})
}

// fixedReplyPeers answers every Paxos message with the same reply.
type fixedReplyPeers struct{ reply *peerpb.DecideReply }

func (f fixedReplyPeers) CallBulk(context.Context, ring.NodeID, *peerpb.PeerRequest) (*peerpb.PeerReply, error) {
	return &peerpb.PeerReply{Body: &peerpb.PeerReply_Decide{Decide: f.reply}}, nil
}
