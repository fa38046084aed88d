package planner

import (
	"errors"
	"strings"
	"testing"

	"github.com/starling-db/starling/ring"
)

const mib = 1 << 20

// spaceInput returns a rebalance of buckets with N=2. Node i is named with the ith letter. Each current
// replica holds 10 MiB, at half that size on disk.
func spaceInput(t *testing.T, w int, before, after *ring.Layout) SpaceInput {
	t.Helper()
	joint, err := ring.Genesis(before).Begin(after.Renumber(2))
	if err != nil {
		t.Fatal(err)
	}
	in := SpaceInput{
		Epoch: joint, Quorums: []ring.Quorums{{N: 2, R: 3 - w, W: w}}, Disks: map[ring.NodeID]Disk{},
		Name: func(id ring.NodeID) string { return string(rune('a' + id[0] - 1)) },
	}
	for i := range 4 {
		sizes := make([]uint64, before.Partitions())
		for p := range sizes {
			if before.IsOwner(p, 2, spaceNode(i)) {
				sizes[p] = 10 * mib
			}
		}
		in.Disks[spaceNode(i)] = Disk{FreeKnown: true, AvailableBytes: 1 << 40, Ratio: 0.5, Sizes: map[int][]uint64{2: sizes}}
	}
	return in
}

func spaceNode(i int) ring.NodeID { return ring.NodeID{byte(i + 1)} }

// spaceLayout plans a layout from scratch, in which node i has weights[i], or is absent if that is 0.
func spaceLayout(t *testing.T, partitions int, weights ...uint32) *ring.Layout {
	t.Helper()
	var members []ring.Member
	for i, weight := range weights {
		if weight > 0 {
			members = append(members, ring.Member{ID: spaceNode(i), Weight: weight})
		}
	}
	l, err := ring.Plan(ring.PlanInput{Members: members, Partitions: partitions, Replicas: 2, Version: 1})
	if err != nil {
		t.Fatal(err)
	}
	return l
}

func (in SpaceInput) editDisk(i int, edit func(*Disk)) {
	disk := in.Disks[spaceNode(i)]
	edit(&disk)
	in.Disks[spaceNode(i)] = disk
}

func TestEstimateSpace(t *testing.T) {
	const receiver = 2
	for _, c := range []struct {
		name              string
		edit              func(in *SpaceInput)
		incoming, missing uint64
		unknown           bool
	}{
		{"too small", func(*SpaceInput) {}, 10 * mib, 6 * mib, false},
		{"exact fit", func(in *SpaceInput) {
			in.editDisk(receiver, func(d *Disk) { d.AvailableBytes = 10 * mib })
		}, 10 * mib, 0, false},
		{"already below the limit", func(in *SpaceInput) {
			in.editDisk(receiver, func(d *Disk) { d.AvailableBytes = -mib })
		}, 10 * mib, 11 * mib, false},
		{"one source fell behind and has garbage", func(in *SpaceInput) {
			in.editDisk(0, func(d *Disk) { d.Sizes[2][0], d.Ratio = mib, 9 })
		}, 10 * mib, 6 * mib, false},
		{"partly streamed", func(in *SpaceInput) {
			in.editDisk(receiver, func(d *Disk) { d.Sizes[2][0] = 4 * mib })
			in.Streamed = func(_ ring.NodeID, p, _ int, _ uint64) bool { return p == 1 }
		}, 3 * mib, 0, false},
		{"receiver is unknown", func(in *SpaceInput) { delete(in.Disks, spaceNode(receiver)) }, 10 * mib, 0, true},
		{"sources are unknown", func(in *SpaceInput) {
			delete(in.Disks, spaceNode(0))
			delete(in.Disks, spaceNode(1))
		}, 0, 0, true},
		{"paused although the estimate fits", func(in *SpaceInput) {
			in.editDisk(receiver, func(d *Disk) { d.AvailableBytes, d.PausedForBytes = 10*mib, mib })
		}, 10 * mib, mib, false},
	} {
		in := spaceInput(t, 2, spaceLayout(t, 2, 1, 1), spaceLayout(t, 2, 1, 0, 1))
		in.editDisk(receiver, func(d *Disk) { d.AvailableBytes = 4 * mib })
		c.edit(&in)
		space := EstimateSpace(in)
		if n := space.Node(spaceNode(receiver)); n.IncomingBytes != c.incoming || n.MissingBytes != c.missing {
			t.Errorf("%s: %d bytes are incoming and %d missing, want %d and %d",
				c.name, n.IncomingBytes, n.MissingBytes, c.incoming, c.missing)
		}
		if err := space.Check(); errors.Is(err, ErrRefused) != (c.missing > 0) {
			t.Errorf("%s: Check returned %v", c.name, err)
		}
		if warnings := strings.Join(space.Warnings(), "\n"); strings.Contains(warnings, "unknown") != c.unknown {
			t.Errorf("%s: the warnings are %q", c.name, warnings)
		}
	}
}

// The full node c gains some partitions and drops more.
func TestFullNodeMayGainInJoin(t *testing.T) {
	before := spaceLayout(t, 64, 1, 1, 1)
	join, shuffle := spaceLayout(t, 64, 1, 1, 1, 1), spaceLayout(t, 64, 3, 3, 2)
	for _, c := range []struct {
		name  string
		w     int
		after *ring.Layout
		fits  bool
	}{
		{"the join commits without c", 1, join, true},
		{"the join needs c to commit", 2, join, false},
		{"no node joins", 1, shuffle, false},
	} {
		in := spaceInput(t, c.w, before, c.after)
		in.editDisk(2, func(d *Disk) { d.AvailableBytes = -mib })
		space := EstimateSpace(in)
		if n := space.Node(spaceNode(2)); n.IncomingBytes == 0 || n.OutgoingBytes <= n.IncomingBytes {
			t.Fatalf("%s: c gains %d bytes and drops %d", c.name, n.IncomingBytes, n.OutgoingBytes)
		}
		if err := space.Check(); (err == nil) != c.fits {
			t.Errorf("%s: Check returned %v", c.name, err)
		}
	}
}
