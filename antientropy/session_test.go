package antientropy

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"runtime"
	"slices"
	"sync/atomic"
	"testing"
	"time"
	"weak"

	"github.com/cockroachdb/pebble/v2/vfs"
	"go.uber.org/goleak"
	"google.golang.org/protobuf/proto"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/limit/budget"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/internal/protocol/merkle"
	"github.com/starling-db/starling/internal/testcluster/memdisk"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

const (
	bucketA, bucketB = 7, 9
	partitionBits    = 4
)

// replicaPair is two replicas of all partitions. The first initiates the sessions.
type replicaPair struct {
	t                *testing.T
	stores           [2]*storage.Store
	opts             Options
	plan             SyncPlan
	responderDown    atomic.Bool
	responderFull    atomic.Bool
	futureTimestamps []causal.HLC // timestamps that ObserveTimestamp rejects
	hlc              causal.HLC
	messageCount     int   // messages sent by the initiator
	overheadBytes    int64 // request and reply bytes, excluding item states
	// mutateReply, if set, modifies a reply before it is delivered.
	mutateReply func(*peerpb.CompareItemsReply)
	// injectError, if set, returns the error to inject for each message. It may be replaced while
	// sessions are running.
	injectError atomic.Pointer[func() error]
}

var responderID = ring.NodeID{2}

func newReplicaPair(t *testing.T, change ...func(*Options)) *replicaPair {
	t.Helper()
	return newReplicaPairOn(t, [2]vfs.FS{vfs.NewMem(), vfs.NewMem()}, change...)
}

func newReplicaPairOn(t *testing.T, disks [2]vfs.FS, change ...func(*Options)) *replicaPair {
	t.Helper()
	p := &replicaPair{t: t, hlc: causal.NewHLC(1_700_000_000_000, 0)}
	for i := range p.stores {
		s, err := storage.Open(storage.Options{Dir: fmt.Sprint("/node", i), FS: disks[i], CacheBytes: 1 << 20, MemTableBytes: 1 << 20})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() {
			if err := s.Close(); err != nil {
				t.Errorf("close: %v", err)
			}
		})
		p.stores[i] = s
	}
	share := SharedReplicationGroup{Group: 3, Buckets: []uint64{bucketA, bucketB}, Policies: []causal.Policy{causal.Siblings, causal.LastWriteWins}}
	for i := range 1 << partitionBits {
		share.Partitions = append(share.Partitions, i)
	}
	p.plan = SyncPlan{Epoch: 3, PartitionBits: partitionBits, Groups: []SharedReplicationGroup{share}}
	p.opts = Options{
		Store: p.stores[0], Peer: p, Planner: p, Members: p, StaleHandler: p, Interval: 10 * time.Minute,
		Budget: budget.New(budget.Settings{Now: time.Now}), Now: time.Now, Rand: rand.New(rand.NewPCG(1, 1)),
		Logger: slog.New(slog.DiscardHandler),
	}
	for _, c := range change {
		c(&p.opts)
	}
	return p
}

func (p *replicaPair) Plan(ring.NodeID) SyncPlan                 { return p.plan }
func (p *replicaPair) ScheduledPeers() []ring.NodeID             { return []ring.NodeID{responderID} }
func (p *replicaPair) Name(id ring.NodeID) string                { return id.String() }
func (p *replicaPair) IsDiskFull(ring.NodeID) bool               { return p.responderFull.Load() }
func (p *replicaPair) FullyHealthy(ring.NodeID) bool             { return !p.responderDown.Load() }
func (p *replicaPair) IsDistant(ring.NodeID) bool                { return false }
func (p *replicaPair) OnStaleReplica(GroupPartition, causal.HLC) {}

func (p *replicaPair) ObserveTimestamp(h causal.HLC) error {
	if slices.Contains(p.futureTimestamps, h) {
		return causal.ErrClockOffset
	}
	return nil
}

// recordMessage counts a message and returns the injected failure, if any.
func (p *replicaPair) recordMessage(bytes int) error {
	p.messageCount++
	p.overheadBytes += int64(bytes)
	if fail := p.injectError.Load(); fail != nil {
		return (*fail)()
	}
	return nil
}

func (p *replicaPair) Call(
	ctx context.Context, _ ring.NodeID, epoch uint64, req *peerpb.PeerRequest,
) (*peerpb.PeerReply, error) {
	if err := p.recordMessage(proto.Size(req)); err != nil {
		return nil, err
	}
	if epoch != p.plan.Epoch {
		p.t.Errorf("request has unexpected epoch %d", epoch)
	}
	reply, err := respond(ctx, Responder{Store: p.stores[1], Plan: p.plan, StaleHandler: p}, req)
	if items := reply.GetCompareItems(); items != nil && p.mutateReply != nil {
		p.mutateReply(items)
	}
	p.overheadBytes += int64(proto.Size(reply))
	for _, item := range reply.GetCompareItems().GetItems() {
		p.overheadBytes -= int64(proto.Size(item))
	}
	return reply, err
}

func (p *replicaPair) Push(ctx context.Context, _ ring.NodeID, items []storage.MergeRequest) []error {
	if err := p.recordMessage(0); err != nil {
		return slices.Repeat([]error{err}, len(items))
	}
	return p.stores[1].Merge(ctx, items)
}

// respond dispatches a request to the responder.
func respond(ctx context.Context, a Responder, req *peerpb.PeerRequest) (*peerpb.PeerReply, error) {
	switch body := req.GetBody().(type) {
	case *peerpb.PeerRequest_CompareRoots:
		reply, err := a.CompareRoots(body.CompareRoots)
		return &peerpb.PeerReply{Body: &peerpb.PeerReply_CompareRoots{CompareRoots: reply}}, err
	case *peerpb.PeerRequest_CompareNodes:
		reply, err := a.DescendantHashes(body.CompareNodes)
		return &peerpb.PeerReply{Body: &peerpb.PeerReply_CompareNodes{CompareNodes: reply}}, err
	case *peerpb.PeerRequest_CompareRanges:
		reply, err := a.CompareRanges(ctx, body.CompareRanges)
		return &peerpb.PeerReply{Body: &peerpb.PeerReply_CompareRanges{CompareRanges: reply}}, err
	default:
		reply, err := a.CompareItems(ctx, req.GetCompareItems())
		return &peerpb.PeerReply{Body: &peerpb.PeerReply_CompareItems{CompareItems: reply}}, err
	}
}

func (p *replicaPair) setErrorInjector(f func() error) { p.injectError.Store(&f) }

func itemKey(bucket uint64, partition, sort string) storage.Key {
	return storage.Key{Bucket: bucket, Token: uint64(ring.TokenOf(bucket, []byte(partition))), Partition: []byte(partition), Sort: []byte(sort)}
}

// addressToKey converts an item address from a session report to a storage key.
func addressToKey(a *pb.ItemAddress) storage.Key {
	return itemKey(a.BucketId, string(a.PartitionKey), string(a.SortKey))
}

// newState returns a state that holds a single new version.
func (p *replicaPair) newState(value string) causal.State {
	p.hlc++
	s, _ := causal.Mint(causal.Siblings, causal.State{}, causal.Actor(p.hlc), p.hlc, causal.Write{Value: []byte(value)})
	return s
}

// put merges s into the stores with the given indexes.
func (p *replicaPair) put(k storage.Key, s causal.State, storeIndexes ...int) {
	p.t.Helper()
	for _, i := range storeIndexes {
		if err := errors.Join(p.stores[i].Merge(p.t.Context(),
			[]storage.MergeRequest{{Key: k, State: s, Sync: false}})...); err != nil {
			p.t.Fatal(err)
		}
	}
}

// sync runs one anti-entropy session and fails the test on error.
func (p *replicaPair) sync() *pb.CompareResponse {
	p.t.Helper()
	r := New(p.opts)
	p.messageCount, p.overheadBytes = 0, 0
	report, err := r.Sync(p.t.Context(), responderID, Scope{})
	if err != nil {
		p.t.Fatal(err)
	}
	return report
}

// requireEqual checks that both stores have the same items and Merkle leaves.
func (p *replicaPair) requireEqual() {
	p.t.Helper()
	for _, bucket := range []uint64{bucketA, bucketB} {
		var items [2][]storage.RangeItem
		for i, s := range p.stores {
			var err error
			if items[i], _, err = s.Range(p.t.Context(), storage.RangeRequest{Bucket: bucket}); err != nil {
				p.t.Fatal(err)
			}
		}
		equal := slices.EqualFunc(items[0], items[1], func(a, b storage.RangeItem) bool {
			return string(a.Key) == string(b.Key) && a.State.Digest() == b.State.Digest()
		})
		if !equal {
			p.t.Errorf("bucket %d: %d and %d items, and they differ", bucket, len(items[0]), len(items[1]))
		}
	}
	buckets := []uint64{bucketA, bucketB}
	if a, b := p.stores[0].MerkleTrees().Leaves(nil, buckets, 0, storage.LeafCount-1), p.stores[1].MerkleTrees().Leaves(nil, buckets, 0, storage.LeafCount-1); !slices.Equal(a, b) {
		p.t.Error("the leaves differ")
	}
}

// Arbitrarily diverged replicas converge after one session, without losing data.
func TestSessionConverges(t *testing.T) {
	for seed := range uint64(20) {
		p := newReplicaPair(t)
		r := rand.New(rand.NewPCG(seed, 1))
		want := map[string]causal.State{}
		for range 1 + r.IntN(400) {
			bucket := uint64(bucketA)
			policy := causal.Siblings
			if r.IntN(3) == 0 {
				bucket, policy = bucketB, causal.LastWriteWins
			}
			k := itemKey(bucket, fmt.Sprint(r.IntN(40)), fmt.Sprint(r.IntN(5)))
			s := p.newState(fmt.Sprint(r.Uint64()))
			on := [][]int{{0}, {1}, {0, 1}}[r.IntN(3)]
			for _, i := range on {
				if err := errors.Join(p.stores[i].Merge(t.Context(),
					[]storage.MergeRequest{{Key: k, Policy: policy, State: s}})...); err != nil {
					t.Fatal(err)
				}
			}
			want[fmt.Sprint(k)] = causal.Merge(policy, want[fmt.Sprint(k)], s)
		}
		p.sync()
		p.requireEqual()
		for _, bucket := range []uint64{bucketA, bucketB} {
			items, _, err := p.stores[0].Range(t.Context(), storage.RangeRequest{Bucket: bucket})
			if err != nil {
				t.Fatal(err)
			}
			for _, item := range items {
				k, _ := storage.DecodeRangeKey(bucket, item.Key)
				if item.State.Digest() != want[fmt.Sprint(k)].Digest() {
					t.Errorf("seed %d: %v differs from the merge of all writes", seed, k)
				}
				delete(want, fmt.Sprint(k))
			}
		}
		if len(want) > 0 {
			t.Errorf("seed %d: %d items are lost", seed, len(want))
		}
		if report := p.sync(); report.Fetched+report.Pushed+report.Leaves > 0 || p.messageCount != 1 {
			t.Errorf("seed %d: second session: %+v in %d messages", seed, report, p.messageCount)
		}
	}
}

// Only differing items are transferred. Replicas that are in sync send 16 bytes per partition.
func TestSessionSendsOnlyDifferences(t *testing.T) {
	p := newReplicaPair(t)
	const items, lost = 8_000, 80
	for i := range items {
		s := p.newState(string(make([]byte, 1000)))
		k := itemKey(bucketA, fmt.Sprint(i), "")
		if p.put(k, s, 0); i%(items/lost) != 0 {
			p.put(k, s, 1)
		}
	}
	report := p.sync()
	if report.Pushed != lost || report.Fetched != 0 || report.Refused != 0 {
		t.Errorf("%+v", report)
	}
	if report.Bytes < lost*1000 || int64(report.Bytes)+p.overheadBytes > 2*lost*1000 {
		t.Errorf("%d bytes of states and %d of overhead for %d bytes that were lost",
			report.Bytes, p.overheadBytes, lost*1000)
	}
	p.requireEqual()
	p.sync()
	if most := int64(1<<partitionBits) * 18; p.overheadBytes > most {
		t.Errorf("%d bytes when nothing differs, at most %d", p.overheadBytes, most)
	}
}

// All items with the same partition key share a leaf, so a leaf can be arbitrarily large and is
// compared page by page.
func TestSessionWithLargeLeaf(t *testing.T) {
	p := newReplicaPair(t)
	for i := range 2*MaxHashesPerPage + 500 {
		s, k := p.newState(fmt.Sprint(i)), itemKey(bucketA, "p", fmt.Sprintf("%05d", i))
		switch {
		case i%100 == 0:
			p.put(k, s, 0)
		case i%100 == 1 || i > MaxHashesPerPage && i < MaxHashesPerPage+300: // overflows a reply
			p.put(k, s, 1)
		default:
			p.put(k, s, 0, 1)
		}
	}
	report := p.sync()
	if report.Leaves != 1 || report.Fetched < 300 || report.Pushed < 20 {
		t.Errorf("%+v", report)
	}
	p.requireEqual()
}

// Large states do not stall a session.
func TestSessionWithLargeStates(t *testing.T) {
	p := newReplicaPair(t)
	for i := range 9 {
		s := p.newState(string(make([]byte, 700<<10)))
		p.put(itemKey(bucketA, "p", fmt.Sprint(i)), s, i%2)
	}
	if report := p.sync(); report.Fetched != 4 || report.Pushed != 5 {
		t.Errorf("%+v", report)
	}
	p.requireEqual()
}

// If the Merkle hashes differ but the items match, the side with the wrong hash recomputes it.
func TestSessionRehashesLeaves(t *testing.T) {
	for wrong := range 2 {
		p := newReplicaPair(t)
		for i := range 50 {
			p.put(itemKey(bucketA, fmt.Sprint(i), ""), p.newState("v"), 0, 1)
		}
		// Simulate a bug that changes a leaf's items without updating its hash.
		corruptLeaf(t, p.stores[wrong], itemKey(bucketA, "3", ""))
		r := New(p.opts)
		_, err := r.Sync(t.Context(), responderID, Scope{})
		if got := r.Stats(); err != nil || got.DifferingLeaves != 1 || got.FetchedItems+got.PushedItems != 0 ||
			got.CorrectedLeaves != uint64(1-wrong) {
			t.Errorf("side %d: %+v, %v", wrong, got, err)
		}
		p.requireEqual()
	}
}

// A session may fail at any message without losing data. The next session repairs the rest.
func TestInterruptedSession(t *testing.T) {
	broken := errors.New("broken")
	p := newReplicaPair(t)
	for i := range 300 {
		p.put(itemKey(bucketA, fmt.Sprint(i), ""), p.newState("v"), i%2)
	}
	runner := New(p.opts)
	for after := 1; ; after *= 2 {
		n := 0
		p.setErrorInjector(func() error {
			if n++; n > after {
				return broken
			}
			return nil
		})
		_, err := runner.Sync(t.Context(), responderID, Scope{})
		if err == nil {
			break
		}
		if !errors.Is(err, broken) {
			t.Fatal(err)
		}
	}
	p.requireEqual()
	if totals := runner.Stats(); totals.FailedSessions == 0 || totals.Sessions != totals.FailedSessions+1 ||
		totals.FetchedItems != 150 || totals.PushedItems != 150 {
		t.Errorf("%+v", totals)
	}
}

// The initiator rejects malformed replies.
func TestInvalidReplies(t *testing.T) {
	foreign := itemKey(bucketA, "elsewhere", "")
	for name, mutate := range map[string]func(*peerpb.CompareItemsReply){
		"an item of another leaf": func(a *peerpb.CompareItemsReply) { a.Items[0].Key = storage.AppendKey(nil, foreign)[1:] },
		"a token that does not match the key": func(a *peerpb.CompareItemsReply) {
			k, _ := decodeKey(a.Items[0].Key)
			k.Token ^= 1
			a.Items[0].Key = storage.AppendKey(nil, k)[1:]
		},
		"a malformed key":       func(a *peerpb.CompareItemsReply) { a.Items[0].Key = []byte("x") },
		"an item twice":         func(a *peerpb.CompareItemsReply) { a.Items = append(a.Items, a.Items[0]) },
		"an empty page end key": func(a *peerpb.CompareItemsReply) { a.Through = []byte{} },
	} {
		t.Run(name, func(t *testing.T) {
			p := newReplicaPair(t)
			p.put(itemKey(bucketA, "0", ""), p.newState("v"), 1)
			p.mutateReply = mutate
			r := New(p.opts)
			if report, err := r.Sync(t.Context(), responderID, Scope{}); !errors.Is(err, ErrInvalidMessage) || report.GetFetched() != 0 {
				t.Errorf("%+v, %v", report, err)
			}
		})
	}
}

// A reply of an unknown type is an error. It must not be interpreted as "no differences".
func TestMismatchedReply(t *testing.T) {
	p := newReplicaPair(t)
	p.opts.Peer = emptyReplyPeer{p}
	if _, err := New(p.opts).Sync(t.Context(), responderID, Scope{}); !errors.Is(err, ErrInvalidMessage) {
		t.Error(err)
	}
}

// An item with a timestamp too far in the future is skipped, and the rest of its page is merged.
// The low watermark must not advance past it.
func TestItemWithFutureTimestamp(t *testing.T) {
	p := newReplicaPair(t)
	for i := range 9 {
		p.put(itemKey(bucketA, "p", fmt.Sprint(i)), p.newState("v"), 1)
	}
	p.futureTimestamps = []causal.HLC{p.hlc - 3, p.hlc}
	if report := p.sync(); report.Fetched != 7 || report.Refused != 2 || len(report.Doubtful) == 0 {
		t.Errorf("%+v", report)
	}
}

// The responder rejects malformed requests.
func TestInvalidRequests(t *testing.T) {
	p := newReplicaPair(t)
	a := Responder{Store: p.stores[1], Plan: p.plan}
	sum := make([]byte, merkle.HashSize)
	_, column := a.CompareRoots(&peerpb.CompareRoots{N: 2})
	_, bucket := a.CompareRoots(&peerpb.CompareRoots{N: 3, BucketId: 99})
	_, roots := a.CompareRoots(&peerpb.CompareRoots{N: 3, Partitions: []uint32{1 << partitionBits}, Sums: sum})
	_, uneven := a.CompareRoots(&peerpb.CompareRoots{N: 3, Partitions: []uint32{1, 2}, Sums: sum})
	_, half := a.CompareRoots(&peerpb.CompareRoots{N: 3, Partitions: []uint32{1}, Sums: sum[1:]})
	_, twice := a.CompareRoots(&peerpb.CompareRoots{N: 3, Partitions: []uint32{1, 1}, Sums: slices.Concat(sum, sum)})
	_, depth := a.DescendantHashes(&peerpb.CompareNodes{N: 3, Depth: 99, Nodes: []uint32{0}})
	_, many := a.DescendantHashes(&peerpb.CompareNodes{N: 3, Nodes: make([]uint32, MaxTreeNodesPerRequest+1)})
	_, leaf := a.CompareItems(t.Context(), &peerpb.CompareItems{N: 3, Partition: 1, FirstLeaf: 1, LastLeaf: 1})
	_, hashes := a.CompareItems(t.Context(), &peerpb.CompareItems{N: 3, Hashes: make([]uint64, MaxHashesPerPage+1)})
	_, page := a.CompareItems(t.Context(), &peerpb.CompareItems{N: 3, After: []byte("b"), Through: []byte("a")})
	for i, err := range []error{column, bucket, roots, uneven, half, twice, depth, many, leaf, hashes, page} {
		if !errors.Is(err, ErrInvalidMessage) {
			t.Errorf("%d: %v", i, err)
		}
	}
}

// corruptLeaf corrupts the hash of k's leaf so that it includes an item that no longer exists.
func corruptLeaf(t *testing.T, s *storage.Store, k storage.Key) {
	t.Helper()
	k.Sort = []byte("lost")
	p := &replicaPair{hlc: causal.NewHLC(1_600_000_000_000, 0)}
	err := errors.Join(s.Merge(t.Context(), []storage.MergeRequest{{Key: k, State: p.newState("x")}})...)
	if err = errors.Join(err, s.FaultInjector().InjectLoss(t.Context(), k, true)); err != nil {
		t.Fatal(err)
	}
}

// A dry run reports differences without repairing them.
func TestDryRun(t *testing.T) {
	p := newReplicaPair(t)
	for i := range 400 {
		p.put(itemKey(bucketA, fmt.Sprint(i), ""), p.newState("v"), 0, 1)
	}
	want := map[string]bool{}
	for i := range 30 {
		k := itemKey(bucketA, fmt.Sprint("other", i), "")
		want[fmt.Sprint(k)] = true
		if p.put(k, p.newState("v"), i%2); i%3 == 0 { // on both sides, in different states
			p.put(k, p.newState("w"), 1-i%2)
		}
	}
	r := New(p.opts)
	for range 2 {
		report, err := r.Sync(t.Context(), responderID, Scope{DryRun: true})
		if err != nil || report.Unlike != uint64(len(want)) || len(report.Keys) != len(want) ||
			report.Fetched+report.Pushed+r.Stats().CorrectedLeaves != 0 {
			t.Fatalf("%+v, %v", report, err)
		}
		for _, key := range report.Keys {
			if !want[fmt.Sprint(addressToKey(key))] {
				t.Errorf("%v does not differ", key)
			}
		}
	}
	// A session scoped to some partitions does not repair the others.
	report, err := r.Sync(t.Context(), responderID, Scope{Partitions: []int{1, 5}})
	if err != nil || report.Partitions != 2 {
		t.Errorf("%+v, %v", report, err)
	}
	left, err := r.Sync(t.Context(), responderID, Scope{DryRun: true})
	// An item with a different state on each side counts as both fetched and pushed.
	if err != nil || left.Unlike == 0 || left.Unlike == uint64(len(want)) || uint64(len(want))-left.Unlike > report.Fetched+report.Pushed {
		t.Errorf("%d of %d differ still, %+v, %v", left.Unlike, len(want), report, err)
	}
	p.sync()
	p.requireEqual()
}

// emptyReplyPeer is a Peer whose replies have no body.
type emptyReplyPeer struct{ Peer }

func (emptyReplyPeer) Call(context.Context, ring.NodeID, uint64, *peerpb.PeerRequest) (*peerpb.PeerReply, error) {
	return new(peerpb.PeerReply), nil
}

func TestFullPeerReceivesOnlyDeletes(t *testing.T) {
	p := newReplicaPair(t)
	deleted, old := itemKey(bucketA, "p", "z"), p.newState("old")
	p.put(deleted, old, 0, 1)
	p.put(itemKey(bucketA, "p", "a"), p.newState("new"), 0)
	p.hlc++
	tombstone, _ := causal.Mint(causal.Siblings, old, 1, p.hlc, causal.Write{Tombstone: true, Context: old.Context()})
	p.put(deleted, tombstone, 0)
	p.responderFull.Store(true)
	if report := p.sync(); report.Pushed != 1 || report.Refused != 1 || len(report.Doubtful) != 1 {
		t.Errorf("got %v", report)
	}
	if state, err := p.stores[1].Get(t.Context(), deleted); err != nil || state.Live() {
		t.Errorf("the delete did not arrive: %v", err)
	}
	p.responderFull.Store(false)
	p.sync()
	p.requireEqual()
}

// Every partition has a new item and a delete, so the deletes of all but one lie behind a rejected page.
func TestFullInitiatorFetchesAllDeletes(t *testing.T) {
	disk := memdisk.New(64 << 20)
	p := newReplicaPairOn(t, [2]vfs.FS{disk.Mount(vfs.NewMem()), vfs.NewMem()})
	const n = 100
	for i := range n {
		deleted, old := itemKey(bucketA, fmt.Sprint(i), "z"), p.newState("old")
		p.put(deleted, old, 0, 1)
		p.put(itemKey(bucketA, fmt.Sprint(i), "a"), p.newState("new"), 1)
		p.hlc++
		tombstone, _ := causal.Mint(causal.Siblings, old, 1, p.hlc, causal.Write{Tombstone: true, Context: old.Context()})
		p.put(deleted, tombstone, 1)
	}
	disk.LeaveFree(int64(p.stores[0].SpaceStats().ReserveBytes) * 7 / 8)
	if !p.stores[0].Disk().MeasureSpace().Full {
		t.Fatal("the disk is not full")
	}
	report := p.sync()
	if report.Fetched != n || report.Refused != n || len(report.Doubtful) != int(report.PartitionsDiffered) {
		t.Errorf("got %v", report)
	}
	for i := range n {
		if state, err := p.stores[0].Get(t.Context(), itemKey(bucketA, fmt.Sprint(i), "z")); err != nil || state.Live() {
			t.Fatalf("delete %d did not arrive: %v", i, err)
		}
	}
	disk.SetFiller(0)
	p.stores[0].Disk().MeasureSpace()
	p.sync()
	p.requireEqual()
}

type pushHookPeer struct {
	Peer
	beforePush func()
}

func (p pushHookPeer) Push(ctx context.Context, id ring.NodeID, items []storage.MergeRequest) []error {
	p.beforePush()
	return p.Peer.Push(ctx, id, items)
}

func TestSessionReleasesFetchedStateBeforePush(t *testing.T) {
	p := newReplicaPair(t)
	k := itemKey(bucketB, "p", "")
	for _, store := range []int{1, 0} { // the initiator has the newer version
		p.put(k, p.newState(string(make([]byte, 4<<20))), store)
	}
	var fetched weak.Pointer[byte]
	p.mutateReply = func(reply *peerpb.CompareItemsReply) {
		for _, item := range reply.GetItems() {
			fetched = weak.Make(&item.State[0])
		}
	}
	p.opts.Peer = pushHookPeer{p, func() {
		if runtime.GC(); fetched.Value() != nil {
			t.Error("the peer's state is still in memory")
		}
	}}
	if report := p.sync(); report.Fetched != 1 || report.Pushed != 1 {
		t.Errorf("%+v", report)
	}
}
