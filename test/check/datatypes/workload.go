// Package datatypes runs a workload on counters and sets while the caller injects faults. It then
// checks that each increment counted exactly once, that two sets of a counter never added up, and that
// adds won over concurrent removes.
package datatypes

import (
	"context"
	"errors"
	"fmt"
	"math/bits"
	"math/rand/v2"
	"net"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/test/history"
)

const (
	counterBucket = "load-counters"
	setBucket     = "load-sets"

	numWorkers  = 4
	callTimeout = time.Second
	// numSlots is the number of counters, and of set elements, in use at a time. Each slot is
	// chosen half as often as the previous one, so the last counters live long enough for the
	// server to fold (compact) their per-writer totals.
	numSlots = 8
	// numDeletedCounters is the number of counters in use with Options.FrequentDeletes.
	numDeletedCounters = 40
	// deletePeriod is the length of the alternating periods of Options.FrequentDeletes.
	deletePeriod = 8 * time.Second
	// addsPerElement limits the adds to one set element. It is small, because a later add would
	// hide the loss of an earlier one.
	addsPerElement = 3
)

// The names of the checkers in violations and in history.Coverage.
const (
	CounterName = "counter"
	SetName     = "addwins"
)

// Options configures the workload.
type Options struct {
	Addrs     []string
	Dial      func(ctx context.Context, addr string) (net.Conn, error)
	Seed      uint64
	ThinkTime time.Duration // mean pause between two operations of a worker
	// FrequentDeletes spreads the increments evenly over more counters. Periods in which the counters
	// grow alternate with periods in which they are deleted. The workload then uses no long-lived
	// writers, which would delay the purge of a deleted counter.
	FrequentDeletes bool
	// HadWrongClocks, if not nil, reports whether two nodes may have differed by more than --max-clock-offset in a period.
	HadWrongClocks func(from, until time.Time) bool
	// Coverage, if not nil, receives the counts of Check under CounterName and SetName.
	Coverage *history.Coverage
}

// Workload holds the clients and the history of a run.
type Workload struct {
	opts Options
	// routingClient is a regular client: it coalesces increments and sends each write to an owner. Each
	// pinned client uses one node, so that writes and their retries reach both sides of a network
	// partition.
	routingClient *client.Client
	pinnedClients []*client.Client
	conns         []*grpc.ClientConn

	mu       sync.Mutex // guards the fields below, and the slices of each item
	items    []*itemHistory
	counters [max(numSlots, numDeletedCounters)]*itemHistory
	elements [numSlots]*itemHistory
}

// Open connects to a healthy cluster and creates the buckets. The caller must call Close.
func Open(ctx context.Context, o Options) (_ *Workload, err error) {
	l := &Workload{opts: o}
	if l.routingClient, err = client.Open(ctx, o.Addrs, client.DialWith(o.Dial)); err != nil {
		return nil, err
	}
	for _, addr := range o.Addrs {
		conn, err := grpc.NewClient("passthrough:///"+addr, grpc.WithContextDialer(o.Dial),
			grpc.WithTransportCredentials(insecure.NewCredentials()))
		if err != nil {
			l.Close()
			return nil, err
		}
		l.conns, l.pinnedClients = append(l.conns, conn), append(l.pinnedClients, client.Through(conn))
	}
	for _, b := range []client.Bucket{
		{Name: counterBucket, Conflict: client.ConflictCounter}, {Name: setBucket, Conflict: client.ConflictMerge},
	} {
		if _, _, err := l.routingClient.CreateBucket(ctx, b); err != nil {
			l.Close()
			return nil, err
		}
	}
	return l, nil
}

// Close closes the clients.
func (l *Workload) Close() {
	_ = l.routingClient.Close() // never fails
	for _, conn := range l.conns {
		_ = conn.Close() // fails only if it is already closed
	}
}

// Run issues operations until ctx is done, and waits for those in flight.
func (l *Workload) Run(ctx context.Context) {
	var running sync.WaitGroup
	for i := range numWorkers {
		w := &worker{Workload: l, start: time.Now(), rng: rand.New(rand.NewPCG(l.opts.Seed, uint64(i)))}
		running.Go(func() {
			for workers.Sleep(ctx, time.Duration(w.rng.Int64N(2*int64(l.opts.ThinkTime)))) {
				w.runRandomOp()
			}
		})
	}
	running.Wait()
}

// Check reads every item and returns the violations, and the number of acknowledged adds. It must be
// called after Run, once hints are delivered. diskLosses holds, for each disk that lost synced data,
// a time at or after the loss.
func (l *Workload) Check(ctx context.Context, diskLosses []time.Time) (violations []history.Violation, acknowledged int) {
	tallies := map[string]history.Tally{
		CounterName: l.opts.Coverage.Tally(CounterName), SetName: l.opts.Coverage.Tally(SetName),
	}
	for _, it := range l.items {
		level := client.All
		err := l.readFinal(ctx, it, level)
		if len(diskLosses) > 0 { // an owner may be gone for good
			level = client.Quorum
		}
		for tries := 1; err != nil && tries < 10 && workers.Sleep(ctx, time.Second); tries++ {
			err = l.readFinal(ctx, it, level)
		}
		if err != nil {
			return append(violations, history.Violation{Checker: "readable", Key: it.key, Op: -1, Message: err.Error()}), 0
		}
		for _, d := range it.deletes {
			d.mayRunLate = len(diskLosses) > 0 || l.opts.HadWrongClocks != nil && l.opts.HadWrongClocks(d.start, d.end)
		}
		name, check := SetName, checkElement
		if it.key.Bucket == counterBucket {
			name, check = CounterName, checkCounter
		}
		for _, problem := range check(it, diskLosses, tallies[name]) {
			violations = append(violations, history.Violation{Checker: name, Key: it.key, Op: -1, Message: problem})
		}
		for _, add := range it.adds {
			if add.outcome == history.Done {
				acknowledged++
			}
		}
	}
	return violations, acknowledged
}

func (l *Workload) readFinal(ctx context.Context, it *itemHistory, level client.Level) error {
	if it.key.Bucket == counterBucket {
		return l.readCounter(ctx, l.routingClient, it, level, true)
	}
	value, err := l.routingClient.Collection(setBucket, it.key.Partition).Get(ctx, it.key.Sort,
		client.R(level), client.Strict())
	if it.finalValue = string(value); errors.Is(err, client.ErrNotFound) {
		return nil
	}
	return err
}

func (l *Workload) readCounter(
	ctx context.Context, c *client.Client, it *itemHistory, level client.Level, strict bool, opts ...client.CallOption,
) error {
	opts = append(opts, client.R(level))
	if strict {
		opts = append(opts, client.Strict())
	}
	start := time.Now()
	count, err := c.Counter(counterBucket, it.clientKey()).Value(ctx, opts...)
	if err == nil {
		l.mu.Lock()
		defer l.mu.Unlock()
		it.reads = append(it.reads, counterRead{
			start: start, end: time.Now(), count: count, strict: strict, isWeak: level == client.One,
		})
	}
	return err
}

func (it *itemHistory) clientKey() client.Key { return client.NewKey(it.key.Partition, it.key.Sort) }

// recordAdd records add in the history of the slot's item, and returns the item and the add's
// index. If the item has reached the limit of adds, a new item first takes over the slot.
func (l *Workload) recordAdd(slot **itemHistory, bucket string, limit int, add *write) (it *itemHistory, index int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if *slot == nil || len((*slot).adds) == limit {
		n := len(l.items)
		*slot = &itemHistory{key: history.Key{Bucket: bucket, Partition: fmt.Sprint("p", n%16), Sort: fmt.Sprint(n)}}
		l.items = append(l.items, *slot)
	}
	it = *slot
	it.adds = append(it.adds, add)
	return it, len(it.adds) - 1
}

// worker issues operations sequentially.
type worker struct {
	*Workload
	start time.Time
	rng   *rand.Rand
	// resends holds recent adds, for sending delayed duplicates.
	resends []func()
}

func (w *worker) runRandomOp() {
	slot := bits.TrailingZeros(w.rng.Uint() | 1<<(numSlots-1))
	switch p := w.rng.IntN(10); {
	case p < 7 && w.opts.FrequentDeletes:
		w.increment(w.rng.IntN(numDeletedCounters))
	case p < 5:
		w.increment(slot)
	case p < 8 || len(w.resends) == 0:
		w.addElement(slot)
	default:
		w.resends = w.resends[max(0, len(w.resends)-8):]
		w.resends[w.rng.IntN(len(w.resends))]()
	}
}

func (w *worker) randomPinnedClient() *client.Client {
	return w.pinnedClients[w.rng.IntN(len(w.pinnedClients))]
}

func (w *worker) newWrite() (*write, client.RequestID) {
	id, _ := w.routingClient.NewRequestID() // crypto/rand never fails
	return &write{
		start: time.Now(), outcome: history.Refused, strict: w.rng.IntN(3) == 0, value: id.String(), millis: id.Millis(),
	}, id
}

// options returns the call options of the write, followed by more.
func (w *write) options(more ...client.CallOption) []client.CallOption {
	if w.strict {
		return append(more, client.Timeout(callTimeout), client.Strict())
	}
	return append(more, client.Timeout(callTimeout), client.W(client.One))
}

// nextAttempt returns what the next call says about the earlier ones.
func (w *write) nextAttempt() client.Attempt {
	if w.outcome == history.Refused {
		return client.FirstAttempt
	}
	return client.RetryAttempt
}

// recordAttempt updates the write's outcome with the result of an attempt.
func (w *write) recordAttempt(_ *client.Written, err error) {
	switch {
	case w.outcome == history.Done:
	case err == nil:
		w.outcome, w.end = history.Done, time.Now()
	case errors.Is(err, client.ErrOutcomeUnknown):
		w.outcome = history.Unknown
	}
}

// requestIDOf returns the ID with which a write can be repeated, or the zero ID.
func requestIDOf(written *client.Written, err error) client.RequestID {
	if err == nil {
		return written.RequestID
	}
	if e, ok := errors.AsType[*client.Error](err); ok {
		return e.RequestID
	}
	return client.RequestID{}
}

// increment adds to a counter, and sometimes reads, sets or deletes it afterward.
func (w *worker) increment(slot int) {
	ctx := context.Background()
	add, id := w.newWrite()
	it, index := w.recordAdd(&w.counters[slot], counterBucket, incrementsPerCounter, add)
	send := func(c *client.Client, opts ...client.CallOption) client.RequestID {
		written, err := c.Counter(counterBucket, it.clientKey()).Add(ctx, Delta(index), add.options(opts...)...)
		add.recordAttempt(written, err)
		return requestIDOf(written, err)
	}
	longLivedWriter := w.rng.IntN(3) == 0 && !w.opts.FrequentDeletes
	switch {
	case longLivedWriter && index%2 == 0:
		send(w.routingClient)
	case longLivedWriter: // one node's writers serve each slot, so that their running totals grow
		if receipt := send(w.pinnedClients[slot%len(w.pinnedClients)]); !receipt.IsZero() {
			w.sendAndSaveForResend(func() { send(w.randomPinnedClient(), client.WithRequestID(receipt)) })
		}
	default:
		w.sendAndSaveForResend(func() { send(w.randomPinnedClient(), client.WithRequestID(id)) })
	}
	p := w.rng.IntN(40)
	if p >= 36 || w.opts.FrequentDeletes {
		_ = w.readCounter(ctx, w.routingClient, it, client.Quorum, true, client.Timeout(callTimeout)) // faults are expected
	}
	inDeletePeriod := w.opts.FrequentDeletes && time.Since(w.start)/deletePeriod%2 == 1
	switch {
	case p == 0 || inDeletePeriod:
		d, _ := w.newWrite()
		d.strict = index%3 != 0
		w.delete(it, d)
	case p >= 28 && (index == 1 || index == 4): // early, so that the sets excuse few increments
		w.raceSets(slot)
	case p < 8: // faults are expected
		_ = w.readCounter(ctx, w.randomPinnedClient(), it, client.One, false, client.Timeout(callTimeout))
	case p < 16:
		_ = w.readCounter(ctx, w.randomPinnedClient(), it, client.Quorum, false, client.Timeout(callTimeout))
	}
}

// addElement adds an element to a set. Sometimes it also reads the element, before or after the
// add, and then removes the versions that it read.
func (w *worker) addElement(slot int) {
	ctx := context.Background()
	add, id := w.newWrite()
	it, index := w.recordAdd(&w.elements[slot], setBucket, addsPerElement, add)
	var seen *client.Result
	read := func(now bool) {
		if now {
			seen, _ = w.randomPinnedClient().Get(ctx, setBucket, it.clientKey(),
				client.R(client.One), client.Timeout(callTimeout))
		}
	}
	when := w.rng.IntN(3)
	read(when == 0)
	w.sendAndSaveForResend(func() {
		opts := add.options(client.WithRequestID(id))
		if index%4 != 3 { // the other adds are like those of a program for release 0.5
			opts = append(opts, client.WithAttempt(add.nextAttempt()))
		}
		add.recordAttempt(w.randomPinnedClient().Put(ctx, setBucket, it.clientKey(), []byte(add.value), opts...))
	})
	read(when == 1)
	if seen != nil && seen.Found() {
		d, _ := w.newWrite()
		d.value, d.millis = string(seen.Versions[0].Value), seen.Versions[0].Dot.HLC.Millis()
		w.delete(it, d, client.WithContext(seen.Context))
	}
}

func (w *worker) sendAndSaveForResend(send func()) {
	send()
	w.resends = append(w.resends, send)
}

func (w *worker) delete(it *itemHistory, d *write, opts ...client.CallOption) {
	d.recordAttempt(w.randomPinnedClient().Delete(context.Background(),
		it.key.Bucket, it.clientKey(), d.options(opts...)...))
	w.mu.Lock()
	defer w.mu.Unlock()
	it.deletes = append(it.deletes, d)
}
