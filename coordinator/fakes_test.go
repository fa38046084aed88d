package coordinator

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"slices"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/protocol/register"
	"github.com/starling-db/starling/ring"
)

// testOptions selects the dependencies that a test controls. All fields are optional.
type testOptions struct {
	Cluster         *fakeClusterView
	Replicas        *fakeReplicas
	Now             func() time.Time
	NowAfter        func(causal.HLC) (causal.HLC, error)
	CheckSize       func(before, after causal.State) error
	ClosedTimestamp func() causal.HLC
}

func newTestCoordinator(o testOptions) *Coordinator {
	view, replicas := cmp.Or(o.Cluster, &fakeClusterView{}), cmp.Or(o.Replicas, &fakeReplicas{})
	replicas.checkSize, replicas.closedTimestamp = o.CheckSize, o.ClosedTimestamp
	if o.Now == nil {
		o.Now = time.Now
	}
	if o.NowAfter == nil {
		hlc := causal.NewClock(o.Now, time.Minute, 0)
		hlc.RaiseBound(causal.MaxHLC)
		o.NowAfter = hlc.NowAfter
	}
	clock := &fakeClock{
		wallTime: o.Now, nowAfter: o.NowAfter,
		peek: func() causal.HLC { return causal.NewHLC(o.Now().UnixMilli(), 0) },
	}
	return New(Options{
		Cluster: view, Peers: view, Replicas: replicas, Local: replicas, Clock: clock,
		Batches:   fakeBatches{single: replicas},
		Admission: noopAdmission{}, Workers: goroutineWorkers{}, Metrics: noopMetrics{},
		Log: slog.New(slog.DiscardHandler),
	})
}

// fakeClusterView implements Cluster and Peers. The last three fields may be nil.
type fakeClusterView struct {
	self       ring.NodeID
	epoch      func() *ring.Epoch
	health     func(ring.NodeID) Health
	latency    func(ring.NodeID) time.Duration
	hedgeDelay time.Duration // 25 ms if zero
	fullDisks  []ring.NodeID
	reportSlow func(ring.NodeID)
	fetchEpoch func(context.Context, ring.NodeID, uint64) error
}

func (v *fakeClusterView) Self() ring.NodeID                    { return v.self }
func (v *fakeClusterView) Epoch() *ring.Epoch                   { return v.epoch() }
func (v *fakeClusterView) Health(id ring.NodeID) Health         { return v.health(id) }
func (v *fakeClusterView) Latency(id ring.NodeID) time.Duration { return v.latency(id) }
func (v *fakeClusterView) IsDiskFull(id ring.NodeID) bool       { return slices.Contains(v.fullDisks, id) }

func (v *fakeClusterView) HedgeDelay(ring.NodeID) time.Duration {
	return cmp.Or(v.hedgeDelay, 25*time.Millisecond)
}

func (v *fakeClusterView) ReportSlow(id ring.NodeID) {
	if v.reportSlow != nil {
		v.reportSlow(id)
	}
}

func (v *fakeClusterView) FetchEpoch(ctx context.Context, from ring.NodeID, epoch uint64) error {
	if v.fetchEpoch == nil {
		return nil
	}
	return v.fetchEpoch(ctx, from, epoch)
}

// fakeReplicas implements Replicas and LocalReplica with functions that a test can wrap. The last
// three may be nil.
type fakeReplicas struct {
	createVersion   func(context.Context, CreateVersionRequest) (CreatedVersion, error)
	write           func(context.Context, ring.NodeID, WriteRequest, func(error))
	read            func(context.Context, ring.NodeID, ReadRequest, func(ReadReply, error))
	vote            func(context.Context, ring.NodeID, *VoteRequest, func(register.Reply[causal.State], error))
	scan            func(context.Context, ring.NodeID, RangeRequest) (RangeReply, error)
	storeHint       func(context.Context, causal.ItemKey, ring.NodeID, uint64) error
	resolveProposal func(causal.ItemKey, causal.Ballot, bool)
	checkSize       func(before, after causal.State) error
	closedTimestamp func() causal.HLC
}

var errDiskFailed = errors.New("the disk failed")

func (r *fakeReplicas) IsDiskFullError(err error) bool { return errors.Is(err, errDiskFull) }
func (r *fakeReplicas) IsDiskFailure(err error) bool   { return errors.Is(err, errDiskFailed) }

func (r *fakeReplicas) CreateVersion(ctx context.Context, req CreateVersionRequest) (CreatedVersion, error) {
	return r.createVersion(ctx, req)
}

func (r *fakeReplicas) Write(ctx context.Context, to ring.NodeID, req WriteRequest, done func(error)) {
	r.write(ctx, to, req, done)
}

func (r *fakeReplicas) Read(ctx context.Context, from ring.NodeID, req ReadRequest, done func(ReadReply, error)) {
	r.read(ctx, from, req, done)
}

func (r *fakeReplicas) Vote(
	ctx context.Context, to ring.NodeID, req *VoteRequest, done func(register.Reply[causal.State], error),
) {
	r.vote(ctx, to, req, done)
}

func (r *fakeReplicas) Range(ctx context.Context, from ring.NodeID, req RangeRequest) (RangeReply, error) {
	return r.scan(ctx, from, req)
}

func (r *fakeReplicas) DecodeItemKey(bucket uint64, key []byte) (causal.ItemKey, error) {
	return decodeItem(bucket, key), nil
}

func (r *fakeReplicas) StoreHint(ctx context.Context, item causal.ItemKey, owner ring.NodeID, epoch uint64) error {
	return r.storeHint(ctx, item, owner, epoch)
}

func (r *fakeReplicas) RecordProposalOutcome(item causal.ItemKey, b causal.Ballot, chosen bool) {
	if r.resolveProposal != nil {
		r.resolveProposal(item, b, chosen)
	}
}

func (r *fakeReplicas) CheckSize(before, after causal.State) error {
	if r.checkSize == nil {
		return nil
	}
	return r.checkSize(before, after)
}

func (r *fakeReplicas) ClosedTimestamp() causal.HLC {
	if r.closedTimestamp == nil {
		return 0
	}
	return r.closedTimestamp()
}

type fakeClock struct {
	wallTime func() time.Time
	peek     func() causal.HLC
	nowAfter func(causal.HLC) (causal.HLC, error)
}

func (c *fakeClock) WallTime() time.Time      { return c.wallTime() }
func (c *fakeClock) PeekVerified() causal.HLC { return c.peek() }
func (c *fakeClock) Peek() causal.HLC         { return c.peek() }

func (c *fakeClock) NowAfterContext(_ context.Context, h causal.HLC) (causal.HLC, error) {
	return c.nowAfter(h)
}

type noopAdmission struct{}

func (noopAdmission) WaitingForMemory(context.Context) bool            { return false }
func (noopAdmission) WantsExplain(context.Context, time.Duration) bool { return false }

type goroutineWorkers struct{}

func (goroutineWorkers) Go(f func()) { go f() }

type noopMetrics struct{}

func (noopMetrics) RecordBlockingReadRepair()    {}
func (noopMetrics) RecordAsyncReadRepair()       {}
func (noopMetrics) RecordLeafHash(bool)          {}
func (noopMetrics) RecordRefusedRetry()          {}
func (noopMetrics) RecordHedgedRead()            {}
func (noopMetrics) RecordFallbackWrite()         {}
func (noopMetrics) RecordSharedOperation(string) {}
func (noopMetrics) RecordOptimisticSet(bool)     {}
func (noopMetrics) RecordWriteGroup(int)         {}
func (noopMetrics) RecordUngroupedWrite(string)  {}
func (noopMetrics) RecordPaxosRound(bool)        {}
func (noopMetrics) RecordQueryLeafHash(bool)     {}
