package planner

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

func nodeID(i int) ring.NodeID { return ring.NodeID{0: byte(i), 15: 1} }

// newTestView returns a view with members n1 to n4, where n4 is dead and only n1 sees n3 alive. It
// also has candidates n5 and n6 (unreachable), a second n4 with an empty disk, and the departed n7.
func newTestView(t *testing.T) *View {
	t.Helper()
	var members []ring.Member
	for i := 1; i <= 4; i++ {
		members = append(members, ring.Member{ID: nodeID(i), Zone: "a", Weight: 1})
	}
	l, err := ring.Plan(ring.PlanInput{Members: members, Partitions: 16, Replicas: 4, Version: 7})
	if err != nil {
		t.Fatal(err)
	}
	seven := map[ring.NodeID]bool{nodeID(7): true}
	v := &View{Epoch: ring.Genesis(l), Departed: seven, HandoffPending: seven}
	for i := 1; i <= 8; i++ {
		v.Nodes = append(v.Nodes, Node{
			ID: nodeID(i), Name: fmt.Sprint("n", i), Zone: fmt.Sprint("z", i),
			Alive: i != 3 && i != 4 && i != 6, Ready: true,
		})
	}
	v.Nodes[2].SeenAliveBy = []string{"n1"}
	v.Nodes[7].Name = "n4"
	v.Nodes = append(v.Nodes, Node{
		ID: nodeID(10), Name: "n10", Alive: true, Ready: true, JoinErr: errors.New("its version is too old"),
	})
	return v
}

func ringChange(kind pb.RingChange_Kind, node string) *pb.RingChange {
	return &pb.RingChange{Kind: kind, Node: node}
}

func TestValidateChange(t *testing.T) {
	const (
		add, leave, remove = pb.RingChange_KIND_ADD, pb.RingChange_KIND_LEAVE, pb.RingChange_KIND_REMOVE
		replace, weight    = pb.RingChange_KIND_REPLACE, pb.RingChange_KIND_WEIGHT
		zone, split        = pb.RingChange_KIND_ZONE, pb.RingChange_KIND_SPLIT
	)
	with := func(c *pb.RingChange, by string) *pb.RingChange { c.With = by; return c }
	byID := ringChange(leave, "")
	one := nodeID(1)
	byID.NodeId = one[:]
	for i, test := range []struct {
		requested *pb.RingChange
		force     bool
		want      string // the resulting change, or an error substring
		err       error
	}{
		{ringChange(add, "n5"), false, `KIND_ADD n5 zone "z5" weight 1`, nil},
		{&pb.RingChange{Kind: add, Node: "n5", Zone: "b", Weight: 3}, false, `KIND_ADD n5 zone "b" weight 3`, nil},
		{ringChange(add, nodeID(5).String()), false, `KIND_ADD n5 zone "z5" weight 1`, nil},
		// Gossip admits a duplicate name only if the node may join.
		{ringChange(add, "n4"), false, `KIND_ADD n4 zone "z8" weight 1`, nil},
		{ringChange(add, "n1"), false, "already a member", ErrRefused},
		{ringChange(add, "n6"), false, "is unreachable", ErrRefused},
		{ringChange(add, "n7"), false, "cannot rejoin", ErrRefused},
		{ringChange(add, "n10"), false, "too old", ErrRefused},
		{with(ringChange(replace, "n2"), "n10"), false, "too old", ErrRefused},
		{ringChange(add, "n9"), false, `"n9"`, ErrUnknownNode},
		{ringChange(add, ""), false, `""`, ErrUnknownNode},
		{byID, false, "KIND_LEAVE n1", nil},
		{ringChange(leave, "n4"), false, "cluster remove", ErrRefused},
		{ringChange(leave, "n5"), false, "not a member", ErrRefused},
		{ringChange(remove, "n4"), false, "KIND_REMOVE n4 gone", nil},
		{ringChange(remove, "n3"), false, "seen by n1", ErrRefused},
		{ringChange(remove, "n3"), true, "KIND_REMOVE n3 gone", nil},
		{ringChange(remove, "n2"), false, "cluster leave", ErrRefused},
		{ringChange(replace, "n4"), false, "KIND_REPLACE n4 gone", nil},
		{with(ringChange(replace, "n4"), "n4"), false, "KIND_REPLACE n4 gone", nil},
		{with(ringChange(replace, "n4"), "n5"), false, "KIND_REPLACE n4 with n5 gone", nil},
		{with(ringChange(replace, "n2"), "n5"), false, "KIND_REPLACE n2 with n5", nil},
		{with(ringChange(replace, "n2"), "n6"), false, "is unreachable", ErrRefused},
		{with(ringChange(replace, "n2"), "n1"), false, "already a member", ErrRefused},
		{ringChange(replace, "n3"), false, "seen by n1", ErrRefused},
		{&pb.RingChange{Kind: weight, Node: "n2", Weight: 5}, false, "KIND_WEIGHT n2 weight 5", nil},
		{ringChange(weight, "n2"), false, "at least 1", ErrRefused},
		{ringChange(zone, "n4"), false, `KIND_ZONE n4 zone "z4"`, nil},
		{&pb.RingChange{Kind: split, Partitions: 64}, false, "KIND_SPLIT 64", nil},
		{&pb.RingChange{Kind: split, Partitions: 16}, false, "power of two", ErrRefused},
		{&pb.RingChange{Kind: split, Partitions: 48}, false, "power of two", ErrRefused},
		{&pb.RingChange{Kind: split, Partitions: 1 << 31}, false, "power of two", ErrRefused},
		{ringChange(99, "n2"), false, "version does not support", ErrRefused},
	} {
		got, err := newTestView(t).ValidateChange(test.requested, test.force)
		text := fmt.Sprint(err)
		if err == nil {
			text = describeChange(got)
		}
		if !errors.Is(err, test.err) || err == nil && text != test.want || err != nil && !strings.Contains(text, test.want) {
			t.Errorf("%d: %v: %s, want %s", i, test.requested, text, test.want)
		}
	}
}

func describeChange(c *pb.RingChange) string {
	out := []string{c.GetKind().String()}
	if c.GetNode() != "" {
		out = append(out, c.GetNode())
	}
	if c.GetWith() != "" {
		out = append(out, "with "+c.GetWith())
	}
	if c.GetZone() != "" {
		out = append(out, fmt.Sprintf("zone %q", c.GetZone()))
	}
	if c.GetWeight() > 0 {
		out = append(out, fmt.Sprint("weight ", c.GetWeight()))
	}
	if c.GetPartitions() > 0 {
		out = append(out, fmt.Sprint(c.GetPartitions()))
	}
	if c.GetGone() {
		out = append(out, "gone")
	}
	return strings.Join(out, " ")
}

// TestPlanRebalance checks that staged changes produce a rebalance only if the required nodes are
// available.
func TestPlanRebalance(t *testing.T) {
	v := newTestView(t)
	if _, err := v.PlanRebalance(); !errors.Is(err, ErrRefused) {
		t.Errorf("nothing is staged: %v", err)
	}
	stage := func(requested *pb.RingChange) {
		t.Helper()
		c, err := v.ValidateChange(requested, true)
		if err != nil {
			t.Fatal(err)
		}
		v.StagedChanges = append(v.StagedChanges, c)
	}
	stage(ringChange(pb.RingChange_KIND_ADD, "n5"))
	stage(ringChange(pb.RingChange_KIND_REMOVE, "n3"))
	stage(ringChange(pb.RingChange_KIND_REPLACE, "n4"))
	stage(&pb.RingChange{Kind: pb.RingChange_KIND_WEIGHT, Node: "n2", Weight: 2})
	begun, err := v.PlanRebalance()
	if err != nil {
		t.Fatal(err)
	}
	want := []ring.Member{
		{ID: nodeID(1), Zone: "a", Weight: 1}, {ID: nodeID(2), Zone: "a", Weight: 2},
		{ID: nodeID(5), Zone: "z5", Weight: 1}, {ID: nodeID(8), Zone: "z8", Weight: 1},
	}
	if !begun.Joint() || begun.Next.Version() != 8 || !slices.Equal(begun.Next.Members(), want) {
		t.Errorf("%v", begun.Next.Members())
	}
	again, err := v.PlanRebalance()
	if err != nil || PlanID(again) != PlanID(begun) || len(PlanID(begun)) != 16 {
		t.Errorf("the same plan has IDs %s and %s, %v", PlanID(begun), PlanID(again), err)
	}
	v.LivenessResponders = []string{"n2"}
	if _, err := v.PlanRebalance(); !errors.Is(err, ErrNotReady) ||
		!strings.Contains(err.Error(), "n5 is not yet reachable from n2") {
		t.Errorf("new node unreachable from a member: %v", err)
	}
	v.LivenessResponders, v.Nodes[4].Ready = nil, false
	if _, err := v.PlanRebalance(); !errors.Is(err, ErrNotReady) || !strings.Contains(err.Error(), "n5") {
		t.Errorf("new node not ready: %v", err)
	}
	v.Nodes[4].Ready = true
	v.StagedChanges[1].Forced = false
	if _, err := v.PlanRebalance(); !errors.Is(err, ErrRefused) || !strings.Contains(err.Error(), "n3 was dead") {
		t.Errorf("removed node alive again: %v", err)
	}
	v.StagedChanges[1].Forced, v.Nodes[7].Alive = true, false
	if _, err := v.PlanRebalance(); !errors.Is(err, ErrRefused) || !strings.Contains(err.Error(), "n4") {
		t.Errorf("replacement node down: %v", err)
	}
	v.Nodes[7].Alive, v.Nodes[4].Alive = true, false
	if _, err := v.PlanRebalance(); !errors.Is(err, ErrRefused) || !strings.Contains(err.Error(), "n5") {
		t.Errorf("new node down: %v", err)
	}
	v.StagedChanges = []*pb.RingChange{
		{Kind: pb.RingChange_KIND_WEIGHT, NodeId: v.Nodes[1].ID[:], Node: "n2", Weight: 1},
	}
	if _, err := v.PlanRebalance(); !errors.Is(err, ErrRefused) {
		t.Errorf("no-op change: %v", err)
	}
	v.StagedChanges = append(v.StagedChanges, &pb.RingChange{Kind: pb.RingChange_KIND_SPLIT, Partitions: 32})
	if _, err := v.PlanRebalance(); !errors.Is(err, ErrRefused) ||
		!strings.Contains(err.Error(), "cannot be combined") {
		t.Errorf("split combined with another change: %v", err)
	}
	v.StagedChanges = v.StagedChanges[1:]
	if begun, err := v.PlanRebalance(); err != nil || begun.Partitions() != 32 {
		t.Errorf("split: %v", err)
	}
}

// TestValidateSkip checks which nodes an operator can tell the cluster to stop waiting for: those that the
// current rebalance removes, and departed nodes with a pending handoff. A live node requires force.
// A node with a member's name can join only in a rebalance that removes that member.
func TestPlanKeepsNamesUnique(t *testing.T) {
	v := newTestView(t)
	namesake, member := nodeID(8), nodeID(4)
	v.StagedChanges = []*pb.RingChange{{Kind: pb.RingChange_KIND_ADD, NodeId: namesake[:], Zone: "a", Weight: 1}}
	if _, err := v.PlanRebalance(); !errors.Is(err, ErrRefused) || !strings.Contains(err.Error(), "the name n4") {
		t.Errorf("beside the member: %v", err)
	}
	v.StagedChanges = append(v.StagedChanges, &pb.RingChange{Kind: pb.RingChange_KIND_REMOVE, NodeId: member[:]})
	if _, err := v.PlanRebalance(); err != nil {
		t.Errorf("instead of the member: %v", err)
	}
}

func TestValidateSkip(t *testing.T) {
	v := newTestView(t)
	want := func(name string, force bool, what string) {
		t.Helper()
		if _, err := v.ValidateSkip(name, force); (err == nil) != (what == "") || err != nil &&
			!strings.Contains(err.Error(), what) {
			t.Errorf("skip %s: %v, want %q", name, err, what)
		}
	}
	want("n7", false, "n7 is alive")
	want("n7", true, "")
	v.Nodes[6].Alive = false
	want("n7", false, "")
	want("n4", false, "no rebalance is in progress")
	want("n9", false, "not found")
	c, err := v.ValidateChange(ringChange(pb.RingChange_KIND_REMOVE, "n4"), false)
	if err != nil {
		t.Fatal(err)
	}
	v.StagedChanges = []*pb.RingChange{c}
	if v.Epoch, err = v.PlanRebalance(); err != nil {
		t.Fatal(err)
	}
	want("n4", false, "")
	want("n2", true, "does not remove node n2")
}
