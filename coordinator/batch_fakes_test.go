package coordinator

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/ring"
)

// fakeBatches implements the writes of BatchReplicas with those of a fakeReplicas.
type fakeBatches struct {
	BatchReplicas
	single *fakeReplicas
}

func (b fakeBatches) CreateVersions(ctx context.Context, s BatchSettings, writes []*BatchWrite) (CreatedBatch, error) {
	states := make([]BatchItemState, len(writes))
	var syncs []func(func(error))
	for i, w := range writes {
		created, err := b.single.CreateVersion(ctx, CreateVersionRequest{
			Item: w.Item, Policy: s.Policy, Write: w.Write, Sync: s.Sync, Group: s.Group, Epoch: s.Epoch,
		})
		if b.single.IsDiskFailure(err) {
			return CreatedBatch{}, err
		}
		if err == nil && !created.IsDuplicate {
			states[i] = BatchItemState{Written: true, Item: w.Item, State: created.State, Version: created.Version}
			syncs = append(syncs, func(done func(error)) { created.NotifyWhenDurable(ctx, done) })
		}
	}
	return CreatedBatch{states, func(done func([]WriteOutcome, error)) { gatherOutcomes(syncs, done) }}, nil
}

func (b fakeBatches) WriteBatch(
	ctx context.Context, to ring.NodeID, s BatchSettings, states []*BatchItemState, done func([]WriteOutcome, error),
) {
	var writes []func(func(error))
	for _, item := range states {
		state, err := causal.DecodeState([]byte(string(item.EncodedState)))
		if err != nil {
			panic(err)
		}
		writes = append(writes, func(done func(error)) {
			b.single.Write(ctx, to, WriteRequest{
				Item: item.Item, Group: s.Group, Policy: s.Policy, State: state, Sync: s.Sync, Epoch: s.Epoch,
				NewVersionHLC: item.Version.Dot.HLC,
			}, done)
		})
	}
	gatherOutcomes(writes, done)
}

// gatherOutcomes starts writes and passes their outcomes to done. As between real nodes, only a failure of
// the connection or the disk has an error.
func gatherOutcomes(writes []func(func(error)), done func([]WriteOutcome, error)) {
	var mu sync.Mutex
	var failure error
	outcomes, remaining := make([]WriteOutcome, len(writes)), len(writes)
	for i, start := range writes {
		start(func(err error) {
			mu.Lock()
			switch {
			case err == nil:
				outcomes[i] = WriteStored
			case errors.Is(err, errDown), errors.Is(err, errDiskFailed), errors.Is(err, context.DeadlineExceeded),
				errors.Is(err, context.Canceled):
				failure = err
			}
			remaining--
			last := remaining == 0
			mu.Unlock()
			if last {
				done(outcomes, failure)
			}
		})
	}
}

// lateWorkers starts each function a nanosecond late, so that in fake time the writes of one instant
// form one batch.
type lateWorkers struct{}

func (lateWorkers) Go(f func()) { time.AfterFunc(time.Nanosecond, f) }

// batchMetrics counts batched writes, and the others by reason.
type batchMetrics struct {
	noopMetrics
	mu     sync.Mutex
	counts map[string]int
}

func (m *batchMetrics) add(name string, n int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.counts[name] += n
}

func (m *batchMetrics) RecordWriteGroup(n int)             { m.add("batched", n) }
func (m *batchMetrics) RecordUngroupedWrite(reason string) { m.add(reason, 1) }

// formBatches makes the simultaneous writes of n form batches, and returns their metrics.
func (n *fakeNode) formBatches() *batchMetrics {
	m := &batchMetrics{counts: map[string]int{}}
	n.coord.workers, n.coord.metrics = lateWorkers{}, m
	return m
}

// alwaysExplain wants a trace of every request.
type alwaysExplain struct{ noopAdmission }

func (alwaysExplain) WantsExplain(context.Context, time.Duration) bool { return true }
