package metadata

import (
	"encoding/hex"
	"errors"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/starling-db/starling/internal/peerpb"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

func removeNodeChange(i int, gone bool) *pb.RingChange {
	id := nodeID(i)
	return &pb.RingChange{Kind: pb.RingChange_KIND_REMOVE, NodeId: id[:], Gone: gone}
}

// TestStagedChangeLifecycle checks that a staged change propagates, replaces an earlier change for
// the same node, can be withdrawn, is rejected during a rebalance, survives an abort and is
// discarded by a commit.
func TestStagedChangeLifecycle(t *testing.T) {
	c := bootstrapCluster(t, 4)
	ctx := t.Context()
	stage := func(at int, withdraw []string, changes ...*pb.RingChange) {
		t.Helper()
		if err := c.node(at).UpdateStagedChanges(ctx, withdraw, changes); err != nil {
			t.Fatal(err)
		}
	}
	want := func(at int, changes ...*pb.RingChange) {
		t.Helper()
		if got := c.node(at).Snapshot().StagedChanges; !slices.EqualFunc(got, changes, func(a, b *pb.RingChange) bool {
			return proto.Equal(a, b)
		}) {
			t.Errorf("node %d has staged %v, want %v", at, got, changes)
		}
	}
	heavy := removeNodeChange(0, false)
	heavy.Kind, heavy.Weight = pb.RingChange_KIND_WEIGHT, 3
	stage(0, nil, heavy, removeNodeChange(1, false))
	c.converge(t)
	want(3, heavy, removeNodeChange(1, false))
	stage(3, []string{StagedChangeKey(heavy), "nobody"}, removeNodeChange(1, true))
	c.converge(t)
	for i := range 4 {
		want(i, removeNodeChange(1, true))
	}
	if err := c.node(0).UpdateStagedChanges(ctx, nil,
		[]*pb.RingChange{{Kind: pb.RingChange_KIND_LEAVE}}); !errors.Is(err, ErrMalformed) {
		t.Errorf("a change that names no node: %v", err)
	}
	c.start(nodeID(2))
	want(2, removeNodeChange(1, true))

	begun := beginRebalance(t, c.node(0).Snapshot().Epoch, 0, 2, 3)
	c.installEpochs(t, begun)
	if err := c.node(0).UpdateStagedChanges(ctx, nil, nil); !errors.Is(err, ErrRebalancing) {
		t.Errorf("staged during a rebalance: %v", err)
	}
	aborted := mustEpoch(begun.Abort())
	c.installEpochs(t, aborted)
	want(2, removeNodeChange(1, true))
	if len(c.node(0).Snapshot().Departed) != 0 {
		t.Error("an abort has removed a node")
	}
	begun = beginRebalance(t, aborted, 0, 2)
	c.installEpochs(t, begun, mustEpoch(begun.Commit()))
	want(0)
	for i := range 4 {
		got := c.node(i).Snapshot().Departed
		one, three := got[nodeID(1)], got[nodeID(3)]
		if len(got) != 2 || one.Epoch != 4 || !one.HandedOffOrDead || three.HandedOffOrDead ||
			three.Epoch != 4 || three.Name == "" {
			t.Errorf("node %d knows as departed: %+v", i, got)
		}
	}
	if err := errors.Join(c.node(0).DeclareDead(ctx, nodeID(3)), c.node(0).DeclareDead(ctx)); err != nil {
		t.Fatal(err)
	}
	c.converge(t)
	if snap := c.node(2).Snapshot(); !snap.Departed[nodeID(3)].HandedOffOrDead || len(snap.Departed) != 2 ||
		len(snap.Nodes) != 2 {
		t.Errorf("after DeclareDead: %+v, %d nodes", snap.Departed, len(snap.Nodes))
	}
	if err := newCluster(t, 1, nil).node(0).UpdateStagedChanges(ctx, nil, nil); !errors.Is(err, ErrNotBootstrapped) {
		t.Errorf("without a cluster: %v", err)
	}
}

// TestStagedChangesMergeInAnyOrder checks that the merge order does not matter for metadata from
// nodes with different layouts.
func TestStagedChangesMergeInAnyOrder(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 9))
	first := ring.Genesis(testLayout(t, 3, 5))
	epochs := []*ring.Epoch{first}
	for v := range 3 {
		begun := mustEpoch(epochs[v].Begin(testLayout(t, 3, uint64(6+v))))
		epochs = append(epochs, mustEpoch(begun.Commit()))
	}
	randomDocument := func() *Document {
		e := epochs[rng.IntN(len(epochs))]
		w := &peerpb.ClusterDocument{
			Name: "c", ClusterId: []byte(strings.Repeat("i", clusterIDLen)), Epochs: map[uint64][]byte{e.Number: ring.AppendEpoch(nil, e)},
			Staged: map[string]*peerpb.StagedChange{}, Departed: map[string]*peerpb.Departure{}, Nodes: map[string]*peerpb.NodeAttributes{},
		}
		for i := range 3 {
			id := nodeID(i)
			key := hex.EncodeToString(id[:])
			if at := rng.Uint64N(4); at > 0 {
				w.Staged[key] = &peerpb.StagedChange{
					Change: removeNodeChange(i, rng.IntN(2) == 0), BaseVersion: 5 + rng.Uint64N(e.Base.Version()-4),
					StagedHlc: at, Withdrawn: rng.IntN(3) == 0,
				}
			}
			if rng.IntN(2) == 0 {
				w.Departed[key] = &peerpb.Departure{Epoch: uint64(1 + rng.IntN(3)), Gone: rng.IntN(2) == 0, Candidate: rng.IntN(2) == 0}
			}
			if far := nodeID(10 + i); rng.IntN(2) == 0 { // a node outside the ring
				w.Nodes[hex.EncodeToString(far[:])] = &peerpb.NodeAttributes{Id: far[:], Generation: rng.Uint64N(3)}
				w.Departed[hex.EncodeToString(far[:])] = &peerpb.Departure{Epoch: 1, Gone: rng.IntN(2) == 0, Candidate: rng.IntN(2) == 0}
			}
		}
		d, err := newDocument(w)
		if err != nil {
			t.Fatal(err)
		}
		return d
	}
	merge := func(a, b *Document) *Document {
		t.Helper()
		m, err := Merge(a, b)
		if err != nil {
			t.Fatal(err)
		}
		return m
	}
	for range 2000 {
		a, b, c := randomDocument(), randomDocument(), randomDocument()
		ab := merge(a, b)
		if ab.fingerprint != merge(b, a).fingerprint || merge(ab, b).fingerprint != ab.fingerprint || merge(ab, c).fingerprint != merge(a, merge(b, c)).fingerprint {
			t.Fatalf("merge is not a semilattice join for %v, %v and %v", a.wire, b.wire, c.wire)
		}
	}
}

func TestInvalidStagedChanges(t *testing.T) {
	c := bootstrapCluster(t, 2)
	base := c.node(0).current.Load().doc
	good := removeNodeChange(0, false)
	for what, change := range map[string]func(*peerpb.ClusterDocument){
		"another key": func(w *peerpb.ClusterDocument) {
			w.Staged = map[string]*peerpb.StagedChange{"x": {Change: good, StagedHlc: 1}}
		},
		"no time": func(w *peerpb.ClusterDocument) {
			w.Staged = map[string]*peerpb.StagedChange{StagedChangeKey(good): {Change: good}}
		},
		"an unknown kind": func(w *peerpb.ClusterDocument) { w.Staged = map[string]*peerpb.StagedChange{"": {StagedHlc: 1}} },
		"a departed name": func(w *peerpb.ClusterDocument) {
			w.Departed = map[string]*peerpb.Departure{"n1": {Epoch: 1}}
		},
		"departure at epoch 0": func(w *peerpb.ClusterDocument) { w.Departed = map[string]*peerpb.Departure{StagedChangeKey(good): {}} },
		"too many partitions": func(w *peerpb.ClusterDocument) {
			w.Staged = map[string]*peerpb.StagedChange{
				stagedPartitionsKey: {
					StagedHlc: 1, Change: &pb.RingChange{Kind: pb.RingChange_KIND_SPLIT, Partitions: 1 << 30},
				},
			}
		},
	} {
		if _, err := base.withChange(change); !errors.Is(err, ErrMalformed) {
			t.Errorf("%s: %v", what, err)
		}
	}
}
