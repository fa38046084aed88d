package sim

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"time"

	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

const (
	// stabilizeTimeout limits how long after the last fault the ring may take to become stable,
	// with dead members removed and departed nodes stopped.
	stabilizeTimeout = 180 * time.Second
	// stuckRebalanceTimeout is how long the operator waits before aborting a rebalance that a lost
	// member may be blocking.
	stuckRebalanceTimeout = 40 * time.Second
)

// stabilize waits for a stable ring after the last fault. It intervenes only to remove permanently
// lost nodes, and returns the indexes of the members.
func (o *operator) stabilize() ([]int, error) {
	at, since := uint64(0), time.Now() // current epoch and when it was first seen
	ctx, cancel := context.WithTimeout(context.Background(), stabilizeTimeout)
	defer cancel()
	for {
		o.in.restartStoppedNodes()
		view, err := o.describeRing(ctx)
		if view.GetEpoch() != at {
			at, since = view.GetEpoch(), time.Now()
		}
		why := ""
		if err != nil {
			why = err.Error()
		} else if why = o.stabilizeStep(ctx, view, time.Since(since)); why == "" {
			return memberIndexes(view), nil
		}
		if sleep(ctx, 2*time.Second) != nil {
			return nil, fmt.Errorf("%v after the last fault the ring is not stable: %s", stabilizeTimeout, why)
		}
	}
}

// stabilizeStep takes any operator action needed and returns why the ring is not yet stable, or ""
// if it is.
func (o *operator) stabilizeStep(ctx context.Context, view *pb.DescribeRingResponse, since time.Duration) string {
	lost := o.in.lostMembers(view)
	switch {
	case view.GetMoving() && len(lost) > 0 && since > stuckRebalanceTimeout:
		err := o.abort(ctx)
		return fmt.Sprintf("aborted a rebalance because %s is lost: %v", lost[0].GetName(), err)
	case view.GetMoving():
		return fmt.Sprintf("epoch %d is still rebalancing: %v", view.GetEpoch(), view.GetWaiting())
	case len(lost) > 0:
		err := o.removeLostMember(ctx, lost[0])
		return fmt.Sprintf("%s is lost: %v", lost[0].GetName(), err)
	}
	for _, m := range view.GetMembers() {
		if p := m.GetProgress(); !m.GetDeparting() &&
			(p == nil || p.GetEpoch() != view.GetEpoch() || p.GetRangesDone() < p.GetRanges() || p.GetLeftovers() > 0) {
			return fmt.Sprintf("%s is not done with epoch %d: %v", m.GetName(), view.GetEpoch(), p)
		}
	}
	return o.checkNodes(ctx, view)
}

// removeLostMember removes a permanently lost node from the ring. A node that was already departing is
// skipped without a rebalance.
func (o *operator) removeLostMember(ctx context.Context, m *pb.RingMember) error {
	return o.callAnyNode(ctx, func(ctx context.Context, at int) error {
		if m.GetDeparting() {
			_, err := o.c.admin(at).SkipNodes(ctx,
				&pb.SkipNodesRequest{Nodes: []string{ring.NodeID(m.GetId()).String()}})
			return err
		}
		change := &pb.RingChange{Kind: pb.RingChange_KIND_REMOVE, NodeId: m.GetId()}
		_, err := o.c.admin(at).StageChanges(ctx,
			&pb.StageChangesRequest{WithdrawAll: true, Changes: []*pb.RingChange{change}})
		if err == nil {
			_, err = o.c.admin(at).ApplyChanges(ctx, &pb.ApplyChangesRequest{})
		}
		return err
	})
}

// checkNodes checks that members are at the newest epoch, departed nodes have stopped and other
// nodes are empty. It describes the first violation, or returns "".
func (o *operator) checkNodes(ctx context.Context, view *pb.DescribeRingResponse) string {
	members := memberIndexes(view)
	for i, m := range o.c.members {
		n := o.c.runningNode(i)
		member := slices.ContainsFunc(view.GetMembers(),
			func(r *pb.RingMember) bool { return !r.GetDeparting() && bytes.Equal(r.GetId(), m.id[:]) })
		switch {
		case slices.Contains(members, i) != member:
			return fmt.Sprintf("%s is not the node of that name in the ring", nodeName(i))
		case member && (n == nil || n.Epoch().Number != view.GetEpoch()):
			return fmt.Sprintf("%s does not know epoch %d", nodeName(i), view.GetEpoch())
		case !member && n != nil && o.wasMember(m):
			return fmt.Sprintf("%s has left but is still running", nodeName(i))
		case !member && n != nil && len(o.in.listKeys(ctx, n.Store())) > 0:
			return fmt.Sprintf("%s is not a member but still stores items", nodeName(i))
		}
	}
	return ""
}

// wasMember reports whether a node's id has ever been in the ring.
func (o *operator) wasMember(m *member) bool {
	o.in.mu.Lock()
	defer o.in.mu.Unlock()
	return o.in.everMembers[m.id]
}
