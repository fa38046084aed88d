package top

import (
	"math/rand/v2"
	"sync/atomic"
	"time"

	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

const (
	// periodLength is the step by which the window slides. The window covers up to two periods.
	periodLength = 5 * time.Second
	// idleTimeout is how long sampling continues after the last report.
	idleTimeout = 30 * time.Second
	// samplesPerStride is the number of samples after which a period halves its sampling rate. The
	// cost of a period therefore grows only with the logarithm of the load.
	samplesPerStride = 4096
	// bytesPerChance is the size for which an access gets another chance to be sampled, so that the
	// ranking by bytes does not miss rare accesses to large items.
	bytesPerChance = 4096
	// maxFlows is the number of combinations of bucket and user that a period counts separately.
	maxFlows = 512
	// maxKeyBytes limits each partition key and sort key in a report.
	maxKeyBytes = 256
)

// window is the state of sampling, other than the current period.
type window struct {
	previous   *period // nil during the first period
	lastReport time.Time
}

// flow identifies the accesses of one user to one bucket. The bucket is 0 if it does not exist.
type flow struct {
	bucket uint64
	user   string
}

// period holds the load of a few seconds. It counts flows exactly, and samples keys.
type period struct {
	start  time.Time
	flows  counterTable[flow]
	stride atomic.Uint64 // one in stride small accesses is sampled

	// Recorder.mu guards the remaining fields.
	samples             int
	byRequests, byBytes sketch
}

func newPeriod(now time.Time) *period {
	p := &period{start: now}
	p.stride.Store(1)
	return p
}

// sample adds an access to the period p. Only a sampled access takes the lock and reads the clock.
func (r *Recorder) sample(p *period, bucketID uint64, a *Access) {
	p.flows.counter(flow{bucketID, a.User}, maxFlows).add(a)
	weight := max(1, p.stride.Load()/uint64(1+a.Bytes/bytesPerChance))
	if rand.Uint64N(weight) != 0 {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.slideLocked(time.Now())
	p.samples++
	if p.samples%samplesPerStride == 0 {
		p.stride.Store(2 * p.stride.Load())
	}
	if bucketID == 0 || len(a.PartitionKey) == 0 {
		return
	}
	id := itemID{
		bucket: bucketID, token: uint64(ring.TokenOf(bucketID, a.PartitionKey)),
		partitionKey: string(truncate(a.PartitionKey)), sortKey: string(truncate(a.SortKey)),
		truncated: max(len(a.PartitionKey), len(a.SortKey)) > maxKeyBytes,
	}
	l := load{requests: weight * uint64(a.Requests), bytes: weight * uint64(a.Bytes)}
	if a.Writes {
		l.writes = l.requests
	}
	p.byRequests.add(id, l.requests, a.User, l)
	p.byBytes.add(id, l.bytes, a.User, l)
}

func truncate(key []byte) []byte { return key[:min(len(key), maxKeyBytes)] }

// slideLocked starts a new period, or stops sampling, if that is due.
func (r *Recorder) slideLocked(now time.Time) {
	switch p := r.current.Load(); {
	case p == nil:
	case now.Sub(r.window.lastReport) > idleTimeout:
		r.current.Store(nil)
		r.window = window{}
	case now.Sub(p.start) >= periodLength:
		r.window.previous = p
		r.current.Store(newPeriod(now))
	}
}

// Report returns this node's recent load for a Merger, and starts or extends sampling. Buckets has an
// entry for each combination of bucket and user, and Users and Total are unset. If bucket is not
// empty, the report covers only that bucket. limit is the length of the merged rankings.
func (r *Recorder) Report(bucket string, limit int) *pb.TopResponse {
	flows, overflow, items, length := r.readWindow()
	out := &pb.TopResponse{WindowMs: length.Milliseconds()}
	buckets := r.buckets()
	seconds := max(length, time.Millisecond).Seconds()
	// entry returns nil if the report does not cover the bucket.
	entry := func(bucketID uint64, user string, l load) *pb.TopEntry {
		e := &pb.TopEntry{
			User: user, Other: true, RequestRate: float64(l.requests) / seconds,
			ByteRate: float64(l.bytes) / seconds, WriteRate: float64(l.writes) / seconds,
		}
		if b, exists := buckets.BucketByID(bucketID); exists {
			e.Bucket, e.Other = b.Name, false
		}
		if l == (load{}) || bucket != "" && e.Bucket != bucket {
			return nil
		}
		return e
	}
	for f, l := range flows {
		if e := entry(f.bucket, f.user, l); e != nil {
			out.Buckets = append(out.Buckets, e)
		}
	}
	if e := entry(0, overflowUser, overflow); e != nil {
		out.Buckets = append(out.Buckets, e)
	}
	for id, c := range items {
		// A single sample that stands for many requests is chance, not evidence of a busy key.
		isNoise := c.samples == 1 && c.load.requests > 1
		if e := entry(id.bucket, c.users[0].name, c.load); e != nil && !e.Other && !isNoise {
			e.PartitionKey, e.SortKey = []byte(id.partitionKey), []byte(id.sortKey)
			e.Token, e.Truncated = id.token, id.truncated
			out.Keys = append(out.Keys, e)
		}
	}
	// A key can lead the cluster without leading any one node.
	out.Keys = leaders(out.Keys, 2*limit+DefaultLimit)
	return out
}

// readWindow sums the periods of the window, and starts or extends sampling.
func (r *Recorder) readWindow() (flows map[flow]load, overflow load, items map[itemID]candidate, length time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	now := time.Now()
	r.slideLocked(now)
	r.window.lastReport = now
	if r.current.Load() == nil {
		r.current.Store(newPeriod(now))
	}
	flows, items = make(map[flow]load), make(map[itemID]candidate)
	for _, p := range []*period{r.current.Load(), r.window.previous} {
		if p == nil {
			continue
		}
		length = now.Sub(p.start)
		overflow = overflow.plus(p.flows.other.load())
		for f, c := range p.flows.all() {
			flows[f] = flows[f].plus(c.load())
		}
		for id, c := range p.candidates() {
			sum := items[id]
			sum.load = sum.load.plus(c.load)
			sum.samples += c.samples
			for _, u := range c.users {
				if u.weight > 0 {
					sum.addUser(u.name, u.weight)
				}
			}
			items[id] = sum
		}
	}
	return flows, overflow, items, length
}

// candidates returns the items of both sketches, each from the sketch that has observed it for longer.
func (p *period) candidates() map[itemID]*candidate {
	out := make(map[itemID]*candidate)
	for _, s := range []*sketch{&p.byRequests, &p.byBytes} {
		for id, c := range s.byID {
			if out[id] == nil || c.samples > out[id].samples {
				out[id] = c
			}
		}
	}
	return out
}
