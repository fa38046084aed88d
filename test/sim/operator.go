package sim

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

const (
	// changeStartTimeout limits how long the operator tries to start a topology change.
	changeStartTimeout = 12 * time.Second
	// minMembers is the smallest size to which the cluster shrinks. It leaves a quorum if another
	// member fails.
	minMembers = 4
	// maxPartitions is the limit for partition splits.
	maxPartitions = 64
)

// operator changes the topology as an administrator would, through the Cluster service.
type operator struct {
	c     *cluster
	in    *injector
	plan  *Plan
	trace *trace
	rng   *rand.Rand // picks the node to call
}

func newOperator(in *injector) *operator {
	return &operator{c: in.c, in: in, plan: in.plan, trace: in.trace, rng: in.plan.rng("operator")}
}

// run applies the plan's topology changes in order until ctx is done.
func (o *operator) run(ctx context.Context) {
	start := time.Now()
	for i, m := range o.plan.TopologyChanges {
		if sleep(ctx, m.At-time.Since(start)) != nil {
			return
		}
		o.trace.add(clientHost, "move: %v", m)
		if err := o.runChange(ctx, m, o.plan.rng("move", i)); err != nil {
			o.trace.add(clientHost, "no move: %v", err)
		}
	}
}

// runChange starts one topology change, and aborts it if the plan says so.
func (o *operator) runChange(ctx context.Context, m TopologyChange, rng *rand.Rand) error {
	ctx, cancel := context.WithTimeout(ctx, changeStartTimeout)
	defer cancel()
	view, err := o.awaitStable(ctx)
	if err != nil {
		return err
	}
	if m.Kind == ReplaceRegion {
		return o.replaceRegion(ctx, m.Region)
	}
	if m.Kind == ConcurrentChanges {
		return o.applyConcurrently(ctx, view, rng)
	}
	change := &pb.RingChange{
		Kind: pb.RingChange_KIND_REPLICAS, Bucket: m.Bucket, N: uint32(m.N), Datacenters: m.Datacenters,
	}
	if m.Kind == Reweigh && m.Node != "" {
		change = &pb.RingChange{Kind: pb.RingChange_KIND_WEIGHT, Node: m.Node, Weight: m.Weight}
	} else if m.Kind != Resize {
		if change, err = o.prepareChange(m.Kind, view, rng); err != nil {
			return err
		}
	}
	if m.Kind == Leave && slices.Contains(memberIndexes(view), nodeIndex(m.Node)) {
		change.Node = m.Node
	}
	err = o.startRebalance(ctx, change)
	switch m.Kind {
	case RemoveOffline:
		_ = sleep(ctx, time.Duration(rng.IntN(4000))*time.Millisecond)
		o.in.activate(nodeIndex(change.GetNode()))
	case LeaveAndDie:
		_ = sleep(ctx, time.Duration(rng.IntN(4000))*time.Millisecond)
		if at := nodeIndex(change.GetNode()); err == nil && !o.c.isInactive(at) {
			o.in.destroy(at)
		}
	}
	if err == nil && m.AbortAfter > 0 {
		_ = sleep(ctx, m.AbortAfter)
		err = o.abort(ctx)
	}
	return err
}

// awaitStable waits until no rebalance is in progress.
func (o *operator) awaitStable(ctx context.Context) (view *pb.DescribeRingResponse, err error) {
	for {
		view, err = o.describeRing(ctx)
		if err == nil && !view.GetMoving() {
			return view, nil
		}
		if sleep(ctx, 500*time.Millisecond) != nil {
			return nil, fmt.Errorf("rebalance still in progress: %v, %w", view.GetWaiting(), ctx.Err())
		}
	}
}

func (o *operator) describeRing(ctx context.Context) (view *pb.DescribeRingResponse, err error) {
	err = o.callAnyNode(ctx, func(ctx context.Context, at int) error {
		view, err = o.c.admin(at).DescribeRing(ctx, &pb.DescribeRingRequest{})
		return err
	})
	if err == nil && !view.GetMoving() {
		o.in.mu.Lock()
		defer o.in.mu.Unlock()
		for _, m := range view.GetMembers() {
			if !m.GetDeparting() { // a node whose join was aborted is also departing
				o.in.everMembers[ring.NodeID(m.GetId())] = true
			}
		}
	}
	return view, err
}

// callAnyNode retries do on random nodes until it succeeds or is rejected. NotFound counts as a
// rejection, because a departed node may have been forgotten since another node listed it.
func (o *operator) callAnyNode(ctx context.Context, do func(ctx context.Context, at int) error) error {
	for {
		try, cancel := context.WithTimeout(ctx, 5*time.Second)
		err := do(try, pick(o.rng, o.c.activeNodes()...))
		cancel()
		if code := status.Code(err); err == nil || code == codes.FailedPrecondition || code == codes.NotFound ||
			sleep(ctx, 200*time.Millisecond) != nil {
			return err
		}
	}
}

// startRebalance replaces all staged changes and applies the new ones. It retries rejections, which may
// clear once the failure detector catches up.
func (o *operator) startRebalance(ctx context.Context, changes ...*pb.RingChange) error {
	for {
		err := o.callAnyNode(ctx, func(ctx context.Context, at int) error {
			return o.stageAndApply(ctx, at, true, changes...)
		})
		if err == nil {
			return nil
		}
		if sleep(ctx, 500*time.Millisecond) != nil {
			return fmt.Errorf("%v %s: %w", changes[0].GetKind(), changes[0].GetNode(), err)
		}
	}
}

// stageAndApply makes one attempt to stage and apply changes through one node.
func (o *operator) stageAndApply(ctx context.Context, at int, withdrawOthers bool, changes ...*pb.RingChange) error {
	_, err := o.c.admin(at).StageChanges(ctx,
		&pb.StageChangesRequest{WithdrawAll: withdrawOthers, Changes: changes})
	if err != nil {
		return err
	}
	begun, err := o.c.admin(at).ApplyChanges(ctx, &pb.ApplyChangesRequest{})
	if err == nil {
		for _, change := range changes {
			o.trace.add(clientHost, "rebalance started at epoch %d: %v %s %s", begun.GetEpoch(), change.GetKind(),
				change.GetNode(), change.GetWith())
		}
		o.in.mu.Lock()
		o.in.numRebalances++
		o.in.mu.Unlock()
	}
	return err
}

func (o *operator) abort(ctx context.Context) error {
	return o.callAnyNode(ctx, func(ctx context.Context, at int) error {
		aborted, err := o.c.admin(at).AbortMove(ctx, &pb.AbortMoveRequest{})
		if err == nil {
			o.trace.add(clientHost, "the move was aborted by epoch %d", aborted.GetEpoch())
		}
		return err
	})
}

// applyConcurrently applies two different changes through two nodes at the same time.
func (o *operator) applyConcurrently(ctx context.Context, view *pb.DescribeRingResponse, rng *rand.Rand) error {
	at := o.c.activeNodes()
	rng.Shuffle(len(at), func(i, j int) { at[i], at[j] = at[j], at[i] })
	errs := make(chan error)
	for i, kind := range []TopologyChangeKind{Reweigh, pick(rng, Reweigh, Leave, Join)} {
		change, err := o.prepareChange(kind, view, rng)
		go func() {
			if err == nil {
				err = o.stageAndApply(ctx, at[i], false, change)
			}
			errs <- err
		}()
	}
	one, other := <-errs, <-errs
	if one == nil || other == nil {
		return nil
	}
	return fmt.Errorf("both concurrent changes failed: %w; %w", one, other)
}

// prepareChange picks the target of a topology change, starts or kills nodes as the kind requires, and
// returns the change to stage.
func (o *operator) prepareChange(
	kind TopologyChangeKind, view *pb.DescribeRingResponse, rng *rand.Rand,
) (*pb.RingChange, error) {
	members := memberIndexes(view)
	node, spare := pick(rng, members...), o.in.pickSpareNode(members)
	switch {
	case slices.Contains(lossyChanges, kind) && len(o.in.lostMembers(view)) > 0:
		return nil, errors.New("one member is dead already")
	case spare < 0 && slices.Contains([]TopologyChangeKind{Join, Replace, ReplaceDeadWithSpare}, kind):
		return nil, errors.New("no spare node is left")
	case slices.Contains([]TopologyChangeKind{Leave, LeaveAndDie, RemoveOffline, RemoveDead}, kind) &&
		len(members) <= minMembers:
		return nil, fmt.Errorf("cannot remove one of only %d members", len(members))
	case kind == Split && view.GetPartitions() >= maxPartitions:
		return nil, fmt.Errorf("%d partitions are enough", view.GetPartitions())
	}
	change := &pb.RingChange{Node: nodeName(node)}
	switch kind {
	case Join:
		change.Kind, change.Node = pb.RingChange_KIND_ADD, nodeName(spare)
		o.in.activate(spare)
	case Replace, ReplaceDeadWithSpare:
		change.Kind, change.With = pb.RingChange_KIND_REPLACE, nodeName(spare)
		if kind == ReplaceDeadWithSpare {
			o.in.destroy(node)
		}
		o.in.activate(spare)
	case Leave, LeaveAndDie:
		change.Kind = pb.RingChange_KIND_LEAVE
	case Reweigh:
		change.Kind, change.Weight = pb.RingChange_KIND_WEIGHT, differentWeight(view, change.GetNode())
	case Split:
		change = &pb.RingChange{Kind: pb.RingChange_KIND_SPLIT, Partitions: 2 * view.GetPartitions()}
	case RemoveOffline:
		o.in.deactivate(node)
		change.Kind = pb.RingChange_KIND_REMOVE
	case RemoveDead:
		o.in.destroy(node)
		change.Kind = pb.RingChange_KIND_REMOVE
	case ReplaceDead:
		o.in.destroy(node)
		o.in.activate(node)
		change.Kind = pb.RingChange_KIND_REPLACE
	}
	return change, nil
}

// memberIndexes returns the indexes of the members that are not departing.
func memberIndexes(view *pb.DescribeRingResponse) (out []int) {
	for _, m := range view.GetMembers() {
		if !m.GetDeparting() && !slices.Contains(out, nodeIndex(m.GetName())) {
			out = append(out, nodeIndex(m.GetName()))
		}
	}
	return out
}

// differentWeight returns a weight that differs from the member's current one.
func differentWeight(view *pb.DescribeRingResponse, name string) uint32 {
	for _, m := range view.GetMembers() {
		if m.GetName() == name && !m.GetDeparting() {
			return m.GetWeight()%3 + 1
		}
	}
	return 1
}

func nodeIndex(name string) (i int) {
	_, _ = fmt.Sscanf(name, "n%d", &i)
	return i - 1
}
