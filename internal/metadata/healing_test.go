package metadata

import (
	"errors"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/starling-db/starling/internal/peerpb"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

func TestHealingSettings(t *testing.T) {
	c := bootstrapCluster(t, 3)
	set := func(node int, req *pb.SetSelfHealingRequest, want error) {
		t.Helper()
		if err := c.node(node).SetSelfHealing(t.Context(), req); !errors.Is(err, want) {
			t.Fatalf("%v: got %v, want %v", req, err, want)
		}
	}
	before := c.node(0).Fingerprint()
	set(0, &pb.SetSelfHealingRequest{On: proto.Bool(false), SuspendMs: proto.Int64(0)}, nil)
	set(0, &pb.SetSelfHealingRequest{SuspendMs: proto.Int64(1)}, ErrHealingOff)
	for _, req := range []*pb.SetSelfHealingRequest{
		{DelayMs: proto.Int64(9999)}, {DelayMs: proto.Int64(1 << 62)}, {MaxPerDay: proto.Uint32(0)},
		{MaxPerDay: proto.Uint32(25)}, {SuspendMs: proto.Int64(-1)}, {SuspendMs: proto.Int64(1 << 62)}, {Disks: 3},
	} {
		set(0, req, ErrInvalidHealing)
	}
	if c.node(0).Fingerprint() != before {
		t.Fatal("requests that change nothing have changed the metadata")
	}

	// A suspension and a later change of the settings on another node both survive.
	set(0, &pb.SetSelfHealingRequest{On: proto.Bool(true), MaxPerDay: proto.Uint32(5)}, nil)
	c.converge(t)
	set(1, &pb.SetSelfHealingRequest{SuspendMs: proto.Int64(time.Hour.Milliseconds())}, nil)
	set(2, &pb.SetSelfHealingRequest{DelayMs: proto.Int64(time.Minute.Milliseconds())}, nil)
	want := SelfHealing{On: true, Delay: time.Minute, MaxPerDay: 5, SuspendedUntil: c.node(1).Snapshot().SelfHealing.SuspendedUntil}
	want.Disks = pb.DiskKind_DISK_KIND_PERSISTENT
	c.converge(t)
	snap := c.node(0).Snapshot()
	if snap.SelfHealing != want || want.SuspendedUntil.UnixMilli() == 0 {
		t.Errorf("got %+v, want %+v", snap.SelfHealing, want)
	}
}

// A cluster that healed itself before release 0.7 keeps its behavior until an operator chooses.
func TestDiskKindAcrossUpgrade(t *testing.T) {
	c := bootstrapCluster(t, 3)
	c.storeOldState(t, func(w *peerpb.ClusterDocument) {
		w.SelfHealing = &peerpb.SelfHealing{Settings: &peerpb.SelfHealingSettings{On: true, ChangedHlc: 1}}
	})
	set := func(req *pb.SetSelfHealingRequest, want pb.DiskKind) {
		t.Helper()
		if err := c.node(0).SetSelfHealing(t.Context(), req); err != nil {
			t.Fatal(err)
		}
		c.converge(t)
		if got := c.node(2).Snapshot().SelfHealing.Disks; got != want {
			t.Errorf("after %v: got %v, want %v", req, got, want)
		}
	}
	const ephemeral = pb.DiskKind_DISK_KIND_EPHEMERAL
	on := &pb.SetSelfHealingRequest{On: new(true)}
	set(on, pb.DiskKind_DISK_KIND_UNSPECIFIED)
	set(&pb.SetSelfHealingRequest{Disks: ephemeral}, ephemeral)
	set(&pb.SetSelfHealingRequest{On: new(false)}, ephemeral)
	set(on, ephemeral)
}

// A removal counts as automatic only if self-healing announced it for that epoch and no operator is involved.
func TestAutomaticRemoval(t *testing.T) {
	victim := nodeID(3)
	stage := func(kind pb.RingChange_Kind) func(*Manager) error {
		return func(m *Manager) error {
			return m.UpdateStagedChanges(t.Context(), nil, []*pb.RingChange{{Kind: kind, NodeId: victim[:]}})
		}
	}
	for _, c := range []struct {
		name            string
		announced       ring.NodeID
		operator        func(*Manager) error
		automatic, gone bool
	}{
		{"announced", victim, nil, true, true},
		{"another node was announced", nodeID(2), nil, false, false},
		{"an operator's leave won the epoch", victim, stage(pb.RingChange_KIND_LEAVE), false, false},
		{"an operator staged a weight meanwhile", victim, stage(pb.RingChange_KIND_WEIGHT), true, true},
		{"an operator skipped the node", victim, func(m *Manager) error { return m.DeclareDead(t.Context(), victim) }, false, true},
	} {
		m := bootstrapCluster(t, 4).node(0)
		check := func(err error) {
			t.Helper()
			if err != nil {
				t.Fatalf("%s: %v", c.name, err)
			}
		}
		check(m.AnnounceHealing(t.Context(), 1, []ring.NodeID{c.announced}, time.Unix(1, 0)))
		if c.operator != nil {
			check(c.operator(m))
		}
		base := m.Epoch().Base
		next, err := ring.PlanChanges(base, []ring.Change{{Kind: ring.RemoveNode, Node: victim}}, base.Version()+1)
		check(err)
		joint, err := m.Epoch().Begin(next)
		check(err)
		check(m.InstallEpoch(t.Context(), joint))
		if snap := m.Snapshot(); snap.Healing != c.automatic || snap.DeclaredDead(joint)[victim] != c.gone {
			t.Errorf("%s: healing is %v and the dead nodes are %v", c.name, snap.Healing, snap.DeclaredDead(joint))
		}
		committed, err := joint.Commit()
		check(err)
		check(m.InstallEpoch(t.Context(), committed))
		snap := m.Snapshot()
		if d := snap.Departed[victim]; d.Automatic != c.automatic || d.HandedOffOrDead != c.gone || len(snap.healingIntents) > 0 {
			t.Errorf("%s: departure %+v, intents %v", c.name, d, snap.healingIntents)
		}
		if n := snap.HealingsSince(time.Time{}); (n == 1) != c.automatic {
			t.Errorf("%s: the history has %d automatic removals", c.name, n)
		}
	}
}
