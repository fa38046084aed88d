package growth

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/starling-db/starling/client"
)

// EnduranceRun loads small items, and then overwrites, deletes and expires them during a crash, an outage
// and a join.
type EnduranceRun struct {
	// Rate is the number of changes per second after the load.
	Items, Rate int
	// Steady is the time before the first fault, and Outage the time for which a node stays down.
	Steady, Outage time.Duration
	// Report is called after each phase.
	Report func(Phase)
}

// Phase is the result of one phase of an EnduranceRun.
type Phase struct {
	Name    string  `json:"name"`
	Seconds float64 `json:"seconds"`
	Writes  int64   `json:"writes"`
	Cost    Cost    `json:"cost"`
	// The peaks are the highest samples of any one node.
	PeakMemoryBytes  float64 `json:"peak_memory_bytes"`
	PeakDiskBytes    float64 `json:"peak_disk_bytes"`
	PeakPurgeBacklog float64 `json:"peak_purge_backlog"`
}

const (
	enduranceBucket = "endurance"
	enduranceTTL    = 30 * time.Second
	loadBatchItems  = 5000
	loadWorkers     = 4
	churnBatchItems = 100
	// churnStride is a prime above any number of items, so its multiples visit every item in turn.
	churnStride = 2_654_435_761
	// purgeBacklog is the gauge of the items that await garbage collection.
	purgeBacklog = "starling_gc_queued_items"
)

type endurance struct {
	EnduranceRun
	*Conn
	model  model
	writes atomic.Int64 // in the current phase
}

// Run fails if an item is lost, stale or resurrected, or if the purge backlog does not drain.
func (r EnduranceRun) Run(ctx context.Context, c *Conn) error {
	e := &endurance{EnduranceRun: r, Conn: c, model: make(model, r.Items)}
	if err := e.phase(ctx, "load", e.load); err != nil {
		return err
	}
	var faultsDone atomic.Bool
	group, groupCtx := errgroup.WithContext(ctx)
	group.Go(func() error { return e.churn(groupCtx, &faultsDone) })
	group.Go(func() error {
		defer faultsDone.Store(true)
		return e.injectFaults(groupCtx)
	})
	if err := group.Wait(); err != nil {
		return err
	}
	// Verify last, because a purge can resurrect items.
	return errors.Join(e.phase(ctx, "drain", e.drain), e.phase(ctx, "verify", e.verify))
}

func (e *endurance) injectFaults(ctx context.Context) error {
	for _, p := range []struct {
		name string
		stop func(node int) error
		run  func(context.Context) error
	}{
		{"steady", nil, func(ctx context.Context) error { return sleep(ctx, e.Steady) }},
		{"crash", e.cluster.Crash, e.restart},
		{"outage", e.cluster.Stop, func(ctx context.Context) error { return sleep(ctx, e.Outage) }},
		{"catch-up", nil, e.restart},
		{"join", nil, e.join},
	} {
		if p.stop != nil {
			if err := p.stop(lastNode); err != nil {
				return err
			}
		}
		if err := e.phase(ctx, p.name, p.run); err != nil {
			return err
		}
	}
	return nil
}

// phase measures run and reports it.
func (e *endurance) phase(ctx context.Context, name string, run func(context.Context) error) error {
	p := Phase{Name: name}
	start := time.Now()
	samplerCtx, stopSampler := context.WithCancel(ctx)
	var sampler sync.WaitGroup
	sampler.Go(func() {
		for sleep(samplerCtx, time.Second) == nil {
			e.samplePeaks(samplerCtx, &p)
		}
		e.samplePeaks(ctx, &p)
	})
	cost, err := e.costOf(ctx, func() error { return run(ctx) })
	stopSampler()
	sampler.Wait()
	if err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	p.Cost = cost
	p.Seconds = time.Since(start).Seconds()
	p.Writes = e.writes.Swap(0)
	e.Report(p)
	return nil
}

func (e *endurance) samplePeaks(ctx context.Context, p *Phase) {
	for _, n := range e.cluster.Running() {
		m, _ := e.nodeMetrics(ctx, n) // a node that is starting has none
		p.PeakMemoryBytes = max(p.PeakMemoryBytes, m["process_resident_memory_bytes"])
		p.PeakDiskBytes = max(p.PeakDiskBytes, m["starling_storage_disk_bytes"])
		p.PeakPurgeBacklog = max(p.PeakPurgeBacklog, m[purgeBacklog])
	}
}

func (e *endurance) load(ctx context.Context) error {
	if err := e.createBucket(ctx, enduranceBucket, client.ConflictLWW); err != nil {
		return err
	}
	group, groupCtx := errgroup.WithContext(ctx)
	group.SetLimit(loadWorkers)
	for first := 0; first < e.Items && groupCtx.Err() == nil; first += loadBatchItems {
		group.Go(func() error {
			items := make([]client.PutItem, min(loadBatchItems, e.Items-first))
			for i := range items {
				items[i] = e.model.item(first + i)
			}
			return e.write(groupCtx, items)
		})
	}
	return errors.Join(group.Wait(), ctx.Err())
}

func (e *endurance) write(ctx context.Context, items []client.PutItem) error {
	e.writes.Add(int64(len(items)))
	return retryBatch(ctx, e.Conn, items, func(items []client.PutItem) []client.PutOutcome {
		return e.client.BatchPut(ctx, enduranceBucket, items, client.Strict(), client.WithDurability(client.DurabilitySync))
	})
}

// churn changes scattered items until done is set: a third each by overwrites, deletes and TTLs. It
// retries each change until it is acknowledged, so the model has no uncertain items.
func (e *endurance) churn(ctx context.Context, done *atomic.Bool) error {
	start := time.Now()
	for change := 0; !done.Load(); {
		var puts []client.PutItem
		var deletes []client.Key
		for range min(churnBatchItems, e.Items) {
			change++
			i := int(uint64(change) * churnStride % uint64(e.Items))
			e.model[i] = int32(change)
			item := e.model.item(i)
			// Each pass over the items changes an item in another way.
			switch (change%e.Items + change/e.Items) % 3 {
			case 0:
				puts = append(puts, item)
			case 1:
				deletes = append(deletes, item.Key)
				e.model[i] = gone
			case 2:
				item.TTL = enduranceTTL
				puts = append(puts, item)
				e.model[i] = gone
			}
		}
		e.writes.Add(int64(len(deletes)))
		err := errors.Join(e.write(ctx, puts), e.delete(ctx, enduranceBucket, deletes, client.Strict()))
		if err != nil {
			return err
		}
		if err := pace(ctx, start, change, e.Rate); err != nil {
			return err
		}
	}
	return nil
}

// drain waits until the nodes have purged all deleted and expired items by themselves.
func (e *endurance) drain(ctx context.Context) error {
	if err := sleep(ctx, enduranceTTL); err != nil {
		return err
	}
	return e.await(ctx, func() error {
		m, err := e.metrics(ctx)
		if err != nil {
			return err
		}
		backlog, reported := m[purgeBacklog]
		if !reported || backlog > 0 || m[itemsRemoved] == 0 {
			return fmt.Errorf("%s is %.0f after %.0f items were removed", purgeBacklog, backlog, m[itemsRemoved])
		}
		return nil
	})
}

func (e *endurance) verify(ctx context.Context) error {
	return e.model.verify(client.Items(
		e.client.Scan(ctx, enduranceBucket, client.ScanOptions{}, client.Strict(), client.R(client.All))))
}
