package metadata

import (
	"errors"
	"maps"
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/starling-db/starling/internal/peerpb"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

// mustEpoch unwraps the result of Begin, Commit or Abort, and panics on error.
func mustEpoch(e *ring.Epoch, err error) *ring.Epoch {
	if err != nil {
		panic(err)
	}
	return e
}

// beginRebalance returns the epoch that begins a rebalance onto the given nodes.
func beginRebalance(t testing.TB, from *ring.Epoch, nodes ...int) *ring.Epoch {
	t.Helper()
	var members []ring.Member
	for _, i := range nodes {
		members = append(members, ring.Member{ID: nodeID(i), Zone: "z", Weight: 1})
	}
	l, err := ring.Plan(ring.PlanInput{
		Members: members, Partitions: from.Base.Partitions(), Replicas: min(3, len(nodes)), Version: from.Base.Version() + 1, Previous: from.Base,
	})
	if err != nil {
		t.Fatal(err)
	}
	return mustEpoch(from.Begin(l))
}

// TestInstallEpoch checks that an installed epoch is durable and notifies subscribers, that the
// document keeps only the newest epoch, and that conflicting epochs are rejected.
func TestInstallEpoch(t *testing.T) {
	c := bootstrapCluster(t, 3)
	m := c.node(0)
	notifications := 0
	m.OnChange(func() { notifications++ })
	first := m.Snapshot().Epoch
	begun := beginRebalance(t, first, 0, 1)
	aborted := mustEpoch(begun.Abort())
	committed := mustEpoch(begun.Commit())
	other := beginRebalance(t, first, 0, 2)
	lagging := c.node(1) // misses the intermediate epoch
	if err := lagging.InstallEpoch(t.Context(), committed); err != nil || lagging.Snapshot().Epoch.Number != 2 ||
		len(lagging.Snapshot().History) != 0 {
		t.Errorf("skipped one: %v, at %d", err, lagging.Snapshot().Epoch.Number)
	}
	for i, step := range []struct {
		e             *ring.Epoch
		number        uint64
		notifications int
		err           error
	}{
		{first, 0, 0, nil},
		{begun, 1, 1, nil},
		{begun, 1, 1, nil},
		{other, 1, 1, ErrConflict},
		{first, 1, 1, nil},
		{aborted, 2, 2, nil},
		{begun, 2, 2, nil},
		{committed, 2, 2, ErrConflict},
	} {
		err := m.InstallEpoch(t.Context(), step.e)
		if !errors.Is(err, step.err) || m.Snapshot().Epoch.Number != step.number ||
			notifications != step.notifications {
			t.Errorf("step %d: %v, at %d, %d notifications", i, err, m.Snapshot().Epoch.Number, notifications)
		}
	}
	var conflict *ConflictError
	if _, err := m.MergeRemote(t.Context(), c.node(1).EncodedDocument()); !errors.As(err, &conflict) ||
		conflict.Field != "epoch 2" {
		t.Errorf("another epoch 2: %v", err)
	}
	again := c.start(nodeID(0))
	snap := again.Snapshot()
	none := []ring.NodeID{}
	want := []EpochChange{
		{
			Number: 1, Kind: peerpb.EpochChange_KIND_BEGUN, ToLayoutVersion: 1,
			Added: none, Removed: []ring.NodeID{nodeID(2)}, Changed: none,
		},
		{
			Number: 2, Kind: peerpb.EpochChange_KIND_ABORTED, ToLayoutVersion: 1,
			Added: none, Removed: none, Changed: none,
		},
	}
	for i := range snap.History {
		if snap.History[i].InstalledAt == 0 {
			t.Error("a change without a time")
		}
		snap.History[i].InstalledAt = 0
	}
	if snap.Epoch.Number != 2 || !reflect.DeepEqual(snap.History, want) || len(again.current.Load().doc.wire.GetEpochs()) != 1 {
		t.Errorf("after a restart: epoch %d, %+v", snap.Epoch.Number, snap.History)
	}
	_, err := c.node(2).MergeRemote(t.Context(), again.EncodedDocument())
	if snap := c.node(2).Snapshot(); err != nil || snap.Epoch.Number != 2 || len(snap.History) != 2 {
		t.Errorf("MergeRemote on another node: %v", err)
	}
}

func TestInstallIsDurableBeforeItIsVisible(t *testing.T) {
	c := bootstrapCluster(t, 1)
	m, d := c.node(0), c.disks[nodeID(0)]
	e := beginRebalance(t, m.Snapshot().Epoch, 0, 1)
	d.mu.Lock()
	d.writesUntilCrash = 0
	d.mu.Unlock()
	if err := m.InstallEpoch(t.Context(), e); !errors.Is(err, errCrashed) || m.Snapshot().Epoch.Number != 0 {
		t.Errorf("on a failed disk: %v, at %d", err, m.Snapshot().Epoch.Number)
	}
	if c.start(nodeID(0)).Snapshot().Epoch.Number != 0 {
		t.Error("the epoch is installed after the restart although its write failed")
	}
	if err := newCluster(t, 1, nil).node(0).InstallEpoch(t.Context(), e); !errors.Is(err, ErrNotBootstrapped) {
		t.Errorf("without a cluster: %v", err)
	}
}

// TestIncompatibleEpochHistories checks that a later epoch with older layouts is rejected. It must
// come from another cluster or from a disk rollback.
func TestIncompatibleEpochHistories(t *testing.T) {
	first := ring.Genesis(testLayout(t, 3, 5))
	second := mustEpoch(mustEpoch(first.Begin(testLayout(t, 4, 6))).Commit())
	numbered := func(l *ring.Layout, n uint64) *ring.Epoch {
		e := *ring.Genesis(l)
		e.Number = n
		return &e
	}
	for name, c := range map[string]struct {
		late *ring.Epoch
		ok   bool
	}{
		"aborted rebalance": {mustEpoch(mustEpoch(second.Begin(testLayout(t, 3, 7))).Abort()), true},
		"skipped":           {numbered(testLayout(t, 5, 9), 8), true},
		"an older layout":   {numbered(testLayout(t, 4, 5), 8), false},
		"another layout":    {numbered(testLayout(t, 5, 6), 8), false},
		"can't be next":     {numbered(testLayout(t, 5, 7), 3), false},
		"the same content":  {second, true},
	} {
		if why := epochSuccessionProblem(second, c.late); (why == "") != c.ok {
			t.Errorf("%s: %q", name, why)
		}
	}
}

// TestHistoryMergeIsSemilatticeJoin checks that mergeHistory is a semilattice join, even when histories exceed
// maxHistoryEntries.
func TestHistoryMergeIsSemilatticeJoin(t *testing.T) {
	rng := rand.New(rand.NewPCG(7, 7))
	randomHistory := func() map[uint64]*peerpb.EpochChange {
		var h map[uint64]*peerpb.EpochChange
		for range rng.IntN(3 * maxHistoryEntries) {
			n := 1 + rng.Uint64N(2*maxHistoryEntries)
			h = mergeHistory(h, map[uint64]*peerpb.EpochChange{n: {Kind: peerpb.EpochChange_KIND_BEGUN, ToVersion: n, AtHlc: 1 + rng.Uint64N(5)}})
		}
		return h
	}
	equal := func(a, b map[uint64]*peerpb.EpochChange) bool {
		return maps.EqualFunc(a, b, func(x, y *peerpb.EpochChange) bool { return proto.Equal(x, y) })
	}
	full := 0
	for range 200 {
		a, b, c := randomHistory(), randomHistory(), randomHistory()
		ab := mergeHistory(a, b)
		if len(ab) == maxHistoryEntries {
			full++
		}
		if len(ab) > maxHistoryEntries || !equal(ab, mergeHistory(b, a)) || !equal(ab, mergeHistory(ab, a)) ||
			!equal(mergeHistory(ab, c), mergeHistory(a, mergeHistory(b, c))) {
			t.Fatalf("merge is not a semilattice join for %v and %v", a, b)
		}
	}
	if full == 0 {
		t.Error("no history reached maxHistoryEntries")
	}
}

// installEpochs installs the epochs on every live node, as a proposer does after the old members have
// committed them.
func (c *cluster) installEpochs(t *testing.T, epochs ...*ring.Epoch) {
	t.Helper()
	for _, e := range epochs {
		for _, id := range c.ids() {
			if !c.alive(id) {
				continue
			}
			if err := c.nodeByID(id).InstallEpoch(t.Context(), e); err != nil {
				t.Fatal(err)
			}
		}
	}
}

// TestReservationsAcrossMembershipChange checks bucket operations around an epoch commit. Pending
// bucket name reservations must be resolved first. Once a majority has blocked bucket changes, no
// change may be acknowledged. After the commit, the new members must accept changes again.
func TestReservationsAcrossMembershipChange(t *testing.T) {
	c := bootstrapCluster(t, 5)
	ctx := t.Context()
	begun := beginRebalance(t, c.node(0).Snapshot().Epoch, 2, 3, 4)
	commit := mustEpoch(begun.Commit())
	c.installEpochs(t, begun)
	if err := c.node(0).Catalog().BlockBucketChanges(ctx, begun, false); err != nil {
		t.Fatalf("BlockBucketChanges for an installed epoch: %v", err)
	}
	want, err := normalizeBucket(&pb.Bucket{Name: "open", N: 2}, 5)
	if err != nil {
		t.Fatal(err)
	}
	reservation, err := c.node(0).catalog.newReservation(c.node(0).current.Load(), want, 1)
	if err != nil {
		t.Fatal(err)
	}
	for i := range 2 {
		if _, err := c.node(i).catalog.grantReservation(ctx, reservation, 0, 1); err != nil {
			t.Fatal(err)
		}
	}
	var open *PendingReservationsError
	if err := c.node(0).Catalog().BlockBucketChanges(ctx, commit, false); !errors.As(err, &open) ||
		!slices.Equal(open.Buckets, []string{"open"}) {
		t.Fatalf("with a pending reservation: %v", err)
	}
	if err := c.node(4).Catalog().ResolveReservations(ctx, open.Reservations); err != nil {
		t.Fatalf("ResolveReservations: %v", err)
	}
	c.converge(t)
	for i := range 5 {
		if b, ok := c.node(i).Snapshot().Bucket("open"); !ok || b.N != 2 || b.Generation != 1 {
			t.Fatalf("node %d: the resolved reservation did not create the bucket", i)
		}
	}
	for i := range 3 {
		if err := c.node(i).Catalog().BlockBucketChanges(ctx, commit, false); err != nil {
			t.Fatalf("fence: %v", err)
		}
	}
	for _, tried := range []struct { // drop is last: node 3 applies it locally, and it may spread
		name string
		act  func() error
	}{
		{"create at a fenced node", func() error { _, _, err := c.node(0).Catalog().Create(ctx, &pb.Bucket{Name: "new"}); return err }},
		{"create at another", func() error { _, _, err := c.node(4).Catalog().Create(ctx, &pb.Bucket{Name: "new"}); return err }},
		{"alter", func() error {
			_, err := c.node(4).Catalog().Alter(ctx, &pb.AlterBucketRequest{Name: "open", R: replicaCount(1)})
			return err
		}},
		{"drop", func() error { return errorOf(c.node(3).Catalog().Drop(ctx, "open")) }},
	} {
		err := tried.act()
		var m *MajorityError
		if !errors.Is(err, ErrEpochPending) && !(errors.As(err, &m) && !m.NotAttempted && len(m.Causes) == 3) {
			t.Errorf("%s: %v", tried.name, err)
		}
	}
	c.installEpochs(t, commit)
	if b, created, err := c.node(4).Catalog().Create(ctx, &pb.Bucket{Name: "new"}); err != nil || !created || b.N != 3 {
		t.Errorf("create under the new members: %v", err)
	}
	if _, err := c.node(0).catalog.grantReservation(ctx, reservation, 0, 1); !errors.Is(err, ErrEpochPending) {
		t.Errorf("a reservation in the previous epoch: %v", err)
	}
}

// TestUnresolvableReservations checks that if the outcome of a reservation depends on unreachable
// members, the bucket is created with the next generation instead.
func TestUnresolvableReservations(t *testing.T) {
	c := bootstrapCluster(t, 3)
	ctx := t.Context()
	var reservations []*peerpb.BucketEntry
	for i := range 2 {
		want, err := normalizeBucket(&pb.Bucket{Name: "open", N: uint32(i + 1)}, 3)
		if err != nil {
			t.Fatal(err)
		}
		e, err := c.node(i).catalog.newReservation(c.node(i).current.Load(), want, 1)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := c.node(i).catalog.grantReservation(ctx, e, 0, 0); err != nil {
			t.Fatal(err)
		}
		reservations = append(reservations, e)
	}
	c.setDead(nodeID(2), true)
	raw, err := proto.Marshal(&peerpb.ClusterDocument{
		Name: "test", Buckets: map[string]*peerpb.BucketEntry{"open": reservations[0]},
	})
	if err != nil {
		t.Fatal(err)
	}
	if err := c.node(1).Catalog().ResolveReservations(ctx, raw); err != nil {
		t.Fatal(err)
	}
	if b, ok := c.node(0).Snapshot().Bucket("open"); !ok || b.Generation != 2 || b.N != 1 {
		t.Errorf("resolved as %+v", b)
	}
	for what, raw := range map[string][]byte{"garbage": []byte("garbage"), "too much": make([]byte, MaxDocumentBytes+1)} {
		if err := c.node(1).Catalog().ResolveReservations(ctx, raw); !errors.Is(err, ErrMalformed) {
			t.Errorf("%s: %v", what, err)
		}
	}
	// With force set, BlockBucketChanges ignores pending reservations.
	begun := beginRebalance(t, c.node(0).Snapshot().Epoch, 0, 1)
	c.installEpochs(t, begun)
	other, err := c.node(0).catalog.newReservation(c.node(0).current.Load(), &pb.Bucket{Name: "later", N: 1, R: replicaCount(1), W: replicaCount(1), Conflict: 1, Durability: 1}, 1)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := c.node(0).catalog.grantReservation(ctx, other, 0, 1); err != nil {
		t.Fatal(err)
	}
	commit := mustEpoch(begun.Commit())
	if err := c.node(0).Catalog().BlockBucketChanges(ctx, commit, true); err != nil {
		t.Fatal(err)
	}
	if _, err := c.node(0).catalog.grantReservation(ctx, other, 0, 1); !errors.Is(err, ErrEpochPending) {
		t.Errorf("a reservation after BlockBucketChanges: %v", err)
	}
}
