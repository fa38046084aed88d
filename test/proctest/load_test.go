//go:build unix

package proctest

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/test/history"
)

// bucket is the default bucket, which always exists. It has N=3, and quorum reads and writes.
const bucket = "default"

// record is the client's view of one write, across all attempts.
type record struct {
	history.Op
	key        client.Key
	start, end time.Time
	err        error // from the last failed attempt
}

func newRecord(key, value string) *record {
	return &record{key: client.NewKey(key, ""), Op: history.Op{
		Kind: history.Put, Key: history.Key{Bucket: bucket, Partition: key}, Value: value, Quorum: 2, Outcome: history.Refused,
	}}
}

func (r *record) took() time.Duration { return r.end.Sub(r.start) }

// loadOptions configures a write load.
type loadOptions struct {
	writers int // defaults to 16
	// The call options for every put and every get.
	put, get []client.CallOption
	// retryUntilAcked retries an unacknowledged write with the same request ID until the retry timeout.
	retryUntilAcked bool
	// pause is the delay between consecutive writes of a writer.
	pause time.Duration
	// keys limits each writer to this many private keys, which it overwrites. Zero means no limit.
	keys int
	// discardRecords disables the recording of writes, to bound the memory of long-running loads.
	discardRecords bool
}

// retryTimeout is how long a writer retries a write. It is well below the lifetime of a request ID.
const retryTimeout = 40 * time.Second

const sharedKeys = 32

// load is a set of writers, each with its own client. By default, two of every three writes go to
// private keys, and the third is a read-modify-write of a shared key.
type load struct {
	o      loadOptions
	stop   context.CancelFunc
	done   sync.WaitGroup
	acked  atomic.Int64
	failed atomic.Int64

	mu      sync.Mutex
	records []*record
}

func startLoad(c *Cluster, o loadOptions) *load {
	c.t.Helper()
	if o.writers == 0 {
		o.writers = 16
	}
	clients := make([]*client.Client, o.writers)
	for i := range clients {
		clients[i] = c.Client()
	}
	ctx, stop := context.WithCancel(context.Background())
	l := &load{o: o, stop: stop}
	for i, cl := range clients {
		l.done.Go(func() { l.write(ctx, i, cl) })
	}
	c.t.Cleanup(func() { l.finish() })
	return l
}

// finish stops the load, waits for in-flight writes and returns all records.
func (l *load) finish() []*record {
	l.stop()
	l.done.Wait()
	return l.records
}

func (l *load) write(ctx context.Context, writer int, cl *client.Client) {
	for n := 0; ctx.Err() == nil; n++ {
		key, value := fmt.Sprintf("own/%d/%d", writer, n), fmt.Sprintf("%d.%d", writer, n)
		if l.o.keys > 0 {
			key = fmt.Sprintf("own/%d/%d", writer, n%l.o.keys)
		} else if n%3 == 2 {
			key = fmt.Sprintf("shared/%d", (writer*7+n)%sharedKeys)
		}
		r, opts := newRecord(key, value), slices.Clone(l.o.put)
		if l.o.keys > 0 || n%3 == 2 {
			seen, ok := l.readContext(ctx, cl, r)
			if !ok {
				continue
			}
			opts = append(opts, client.WithContext(seen))
		}
		l.put(ctx, cl, r, opts)
		if !l.o.discardRecords {
			l.mu.Lock()
			l.records = append(l.records, r)
			l.mu.Unlock()
		}
		time.Sleep(l.o.pause)
	}
}

// readContext reads r's key, records the observed versions in r and returns their context.
func (l *load) readContext(ctx context.Context, cl *client.Client, r *record) (client.Context, bool) {
	got, err := cl.Get(ctx, bucket, r.key, l.o.get...)
	if err != nil {
		time.Sleep(10 * time.Millisecond)
		return client.Context{}, false
	}
	for _, v := range got.Versions {
		r.Saw = append(r.Saw, history.IDOf(v.RequestID))
	}
	return got.Context, true
}

// put performs a write, with retries if they are enabled. Stopping the load does not cancel it.
func (l *load) put(ctx context.Context, cl *client.Client, r *record, opts []client.CallOption) {
	ctx = context.WithoutCancel(ctx)
	id, err := cl.NewRequestID()
	if err != nil {
		r.err = err
		return
	}
	opts = append(opts, client.WithRequestID(id))
	r.Write, r.Blind = history.IDOf(id), len(r.Saw) == 0
	r.start = time.Now()
	for {
		r.Attempts++
		w, err := cl.Put(ctx, bucket, r.key, []byte(r.Value), opts...)
		r.end = time.Now()
		if err == nil {
			r.Outcome, r.Dot, r.Acks, r.Fallbacks, r.Repeated = history.Done, w.Dot, w.Acknowledged, w.Fallbacks, w.Repeated
			l.acked.Add(1)
			return
		}
		r.recordFailure(err)
		if !l.o.retryUntilAcked || r.took() > retryTimeout {
			l.failed.Add(1)
			return
		}
		time.Sleep(5 * time.Millisecond)
	}
}

// recordFailure records a failed attempt. If any attempt has an unknown outcome, so does the write.
func (r *record) recordFailure(err error) {
	var e *client.Error
	untouched := errors.Is(err, client.ErrUnavailable) || errors.Is(err, client.ErrConnect) || errors.Is(err, client.ErrOverloaded)
	if !errors.As(err, &e) || !untouched {
		r.Outcome = history.Unknown
	}
	r.err = err
}

// slowestFirst returns a copy of records sorted by descending latency.
func slowestFirst(records []*record) []*record {
	sorted := slices.Clone(records)
	slices.SortFunc(sorted, func(a, b *record) int { return int(b.took() - a.took()) })
	return sorted
}

// summary formats the outcomes and latencies of the records as one line.
func summary(records []*record) string {
	by := map[history.Outcome]int{}
	for _, r := range records {
		by[r.Outcome]++
	}
	s := slowestFirst(records)
	if len(s) == 0 {
		return "no writes"
	}
	return fmt.Sprintf("%d writes: %d acknowledged, %d refused, %d unknown; p50 %v, p99 %v, longest %v (%d tries, %s)",
		len(s), by[history.Done], by[history.Refused], by[history.Unknown], s[len(s)/2].took().Round(time.Microsecond),
		s[len(s)/100].took().Round(time.Microsecond), s[0].took().Round(time.Millisecond), s[0].Attempts, s[0].key)
}

// startedBetween returns the records that began in [from, to].
func startedBetween(records []*record, from, to time.Time) []*record {
	var out []*record
	for _, r := range records {
		if !r.start.Before(from) && !r.start.After(to) {
			out = append(out, r)
		}
	}
	return out
}

// sleepUntil sleeps until at, typically while a load runs.
func sleepUntil(t *testing.T, at time.Time) {
	t.Helper()
	time.Sleep(time.Until(at))
}
