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

// writeRecord is the client's view of one write, across all attempts.
type writeRecord struct {
	history.Op
	key        client.Key
	start, end time.Time
	err        error // from the last failed attempt
}

func newRecord(key, value string) *writeRecord {
	return &writeRecord{key: client.NewKey(key, ""), Op: history.Op{
		Kind: history.Put, Key: history.Key{Bucket: bucket, Partition: key}, Value: value, Quorum: 2, Outcome: history.Refused,
	}}
}

func (r *writeRecord) latency() time.Duration { return r.end.Sub(r.start) }

// loadOptions configures a write load.
type loadOptions struct {
	writers int // defaults to 16
	// The call options for every put and every get.
	putOpts, getOpts []client.CallOption
	// retryUntilAcked retries an unacknowledged write with the same request ID until the retry timeout.
	retryUntilAcked bool
	// pause is the delay between consecutive writes of a writer.
	pause time.Duration
	// keysPerWriter limits each writer to this many private keys, which it overwrites. Zero means no limit.
	keysPerWriter int
	// discardRecords disables the recording of writes, to bound the memory of long-running loads.
	discardRecords bool
}

// retryTimeout is how long a writer retries a write. It is well below the lifetime of a request ID.
const retryTimeout = 40 * time.Second

const numSharedKeys = 32

// writeLoad is a set of writers, each with its own client. By default, two of every three writes go to
// private keys, and the third is a read-modify-write of a shared key.
type writeLoad struct {
	opts   loadOptions
	stop   context.CancelFunc
	done   sync.WaitGroup
	acked  atomic.Int64
	failed atomic.Int64

	mu      sync.Mutex
	records []*writeRecord
}

func startLoad(c *Cluster, o loadOptions) *writeLoad {
	c.t.Helper()
	if o.writers == 0 {
		o.writers = 16
	}
	clients := make([]*client.Client, o.writers)
	for i := range clients {
		clients[i] = c.Client()
	}
	ctx, stop := context.WithCancel(context.Background())
	l := &writeLoad{opts: o, stop: stop}
	for i, cl := range clients {
		l.done.Go(func() { l.runWriter(ctx, i, cl) })
	}
	c.t.Cleanup(func() { l.finish() })
	return l
}

// finish stops the load, waits for in-flight writes and returns all records.
func (l *writeLoad) finish() []*writeRecord {
	l.stop()
	l.done.Wait()
	return l.records
}

func (l *writeLoad) runWriter(ctx context.Context, writer int, cl *client.Client) {
	for n := 0; ctx.Err() == nil; n++ {
		key, value := fmt.Sprintf("own/%d/%d", writer, n), fmt.Sprintf("%d.%d", writer, n)
		if l.opts.keysPerWriter > 0 {
			key = fmt.Sprintf("own/%d/%d", writer, n%l.opts.keysPerWriter)
		} else if n%3 == 2 {
			key = fmt.Sprintf("shared/%d", (writer*7+n)%numSharedKeys)
		}
		r, opts := newRecord(key, value), slices.Clone(l.opts.putOpts)
		if l.opts.keysPerWriter > 0 || n%3 == 2 {
			seen, ok := l.readContext(ctx, cl, r)
			if !ok {
				continue
			}
			opts = append(opts, client.WithContext(seen))
		}
		l.put(ctx, cl, r, opts)
		if !l.opts.discardRecords {
			l.mu.Lock()
			l.records = append(l.records, r)
			l.mu.Unlock()
		}
		time.Sleep(l.opts.pause)
	}
}

// readContext reads r's key, records the observed versions in r and returns their context.
func (l *writeLoad) readContext(ctx context.Context, cl *client.Client, r *writeRecord) (client.Context, bool) {
	got, err := cl.Get(ctx, bucket, r.key, l.opts.getOpts...)
	if err != nil {
		time.Sleep(10 * time.Millisecond)
		return client.Context{}, false
	}
	for _, v := range got.Versions {
		r.ContextWrites = append(r.ContextWrites, history.IDOf(v.RequestID))
	}
	return got.Context, true
}

// put performs a write, with retries if they are enabled. Stopping the load does not cancel it.
func (l *writeLoad) put(ctx context.Context, cl *client.Client, r *writeRecord, opts []client.CallOption) {
	ctx = context.WithoutCancel(ctx)
	id, err := cl.NewRequestID()
	if err != nil {
		r.err = err
		return
	}
	opts = append(opts, client.WithRequestID(id))
	r.Write, r.Blind = history.IDOf(id), len(r.ContextWrites) == 0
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
		if !l.opts.retryUntilAcked || r.latency() > retryTimeout {
			l.failed.Add(1)
			return
		}
		time.Sleep(5 * time.Millisecond)
	}
}

// recordFailure records a failed attempt. If any attempt has an unknown outcome, so does the write.
func (r *writeRecord) recordFailure(err error) {
	var e *client.Error
	notApplied := errors.Is(err, client.ErrUnavailable) ||
		errors.Is(err, client.ErrConnect) || errors.Is(err, client.ErrOverloaded)
	if !errors.As(err, &e) || !notApplied {
		r.Outcome = history.Unknown
	}
	r.err = err
}

// slowestFirst returns a copy of records sorted by descending latency.
func slowestFirst(records []*writeRecord) []*writeRecord {
	sorted := slices.Clone(records)
	slices.SortFunc(sorted, func(a, b *writeRecord) int { return int(b.latency() - a.latency()) })
	return sorted
}

// summary formats the outcomes and latencies of the records as one line.
func summary(records []*writeRecord) string {
	by := map[history.Outcome]int{}
	for _, r := range records {
		by[r.Outcome]++
	}
	s := slowestFirst(records)
	if len(s) == 0 {
		return "no writes"
	}
	return fmt.Sprintf("%d writes: %d acknowledged, %d refused, %d unknown; p50 %v, p99 %v, longest %v (%d tries, %s)",
		len(s), by[history.Done], by[history.Refused],
		by[history.Unknown], s[len(s)/2].latency().Round(time.Microsecond),
		s[len(s)/100].latency().Round(time.Microsecond),
		s[0].latency().Round(time.Millisecond), s[0].Attempts, s[0].key)
}

// startedBetween returns the records that began in [from, to].
func startedBetween(records []*writeRecord, from, to time.Time) []*writeRecord {
	var out []*writeRecord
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
