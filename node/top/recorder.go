// Package top attributes a node's load to buckets, users and keys, and finds its largest partition keys.
//
// A [Recorder] always counts requests by bucket and by user, for the metrics. While a client polls
// Cluster.Top, it also keeps a sliding window of the recent load, with a sample of the keys. A
// [Merger] combines the reports of all nodes.
package top

import (
	"cmp"
	"maps"
	"sync"
	"sync/atomic"

	"github.com/starling-db/starling/internal/metadata"
)

const (
	// maxSeries is the number of buckets, and of users, that have their own metrics.
	maxSeries = 100
	// otherLabel labels the sum of the remaining buckets or users. It includes any with that name.
	otherLabel = "other"
	// anonymousLabel labels the callers that have no user name.
	anonymousLabel = "anonymous"
)

// Buckets is a snapshot of the cluster's buckets. *metadata.Snapshot implements it.
type Buckets interface {
	Bucket(name string) (*metadata.Bucket, bool)
	BucketByID(id uint64) (*metadata.Bucket, bool)
	Buckets() []*metadata.Bucket
}

// Access is a client's access to one item or range. The Recorder does not retain the keys.
type Access struct {
	User   string
	Bucket string // as the client named it, so it may be empty or unknown
	// PartitionKey is empty if the access covers many partition keys.
	PartitionKey, SortKey []byte
	// Requests is 1, or 0 for a message of a streaming response, whose request was counted before.
	// A range delete counts each of its items.
	Requests int
	Bytes    int
	Writes   bool
}

// Recorder counts the load of one node. It is safe for concurrent use, and starts no goroutine.
type Recorder struct {
	buckets          func() Buckets
	byBucket, byUser counterTable[string]

	// current is the period that is being sampled, or nil if no client polls. It changes only under mu.
	current atomic.Pointer[period]
	mu      sync.Mutex
	window  window
}

// NewRecorder returns a Recorder. buckets returns the current buckets, and must not block.
func NewRecorder(buckets func() Buckets) *Recorder { return &Recorder{buckets: buckets} }

// Record counts an access. Unless the Recorder is sampling, it takes no lock, and allocates only when
// it first sees a bucket or user.
func (r *Recorder) Record(a *Access) {
	b, known := r.buckets().Bucket(cmp.Or(a.Bucket, metadata.DefaultBucket))
	bucketLabel := otherLabel // names that clients make up must not use up the series
	if known {
		bucketLabel = b.Name
	}
	series(&r.byBucket, bucketLabel).add(a)
	series(&r.byUser, cmp.Or(a.User, anonymousLabel)).add(a)
	if p := r.current.Load(); p != nil {
		var bucketID uint64
		if known {
			bucketID = b.ID
		}
		r.sample(p, bucketID, a)
	}
}

func series(t *counterTable[string], label string) *counter {
	if label == otherLabel {
		return &t.other
	}
	return t.counter(label, maxSeries)
}

// Total is the load of a bucket or user since the node started.
type Total struct {
	Label           string
	Requests, Bytes uint64
}

// Totals returns the values of the metrics. It first frees the series of dropped buckets.
func (r *Recorder) Totals() (buckets, users []Total) {
	existing := r.buckets()
	r.byBucket.deleteFunc(func(name string, _ *counter) bool {
		_, exists := existing.Bucket(name)
		return !exists
	})
	return totals(&r.byBucket), totals(&r.byUser)
}

func totals(t *counterTable[string]) []Total {
	out := []Total{{otherLabel, t.other.requests.Load(), t.other.bytes.Load()}}
	for label, c := range t.all() {
		out = append(out, Total{label, c.requests.Load(), c.bytes.Load()})
	}
	return out
}

// counter counts accesses.
type counter struct {
	requests, bytes, writes atomic.Uint64
	_                       [40]byte // fills the cache line
}

func (c *counter) add(a *Access) {
	c.requests.Add(uint64(a.Requests))
	c.bytes.Add(uint64(a.Bytes))
	if a.Writes {
		c.writes.Add(uint64(a.Requests))
	}
}

func (c *counter) load() load { return load{c.requests.Load(), c.bytes.Load(), c.writes.Load()} }

// counterTable is a bounded, lock-free, copy-on-write map of counters. The zero value is empty.
type counterTable[K comparable] struct {
	counters atomic.Pointer[map[K]*counter]
	other    counter // counts the keys that do not fit
}

// all returns the counters other than t.other. The caller must not modify the map.
func (t *counterTable[K]) all() map[K]*counter {
	if m := t.counters.Load(); m != nil {
		return *m
	}
	return nil
}

// counter returns the counter for key, and adds one if the table has fewer than limit.
func (t *counterTable[K]) counter(key K, limit int) *counter {
	for {
		old := t.counters.Load()
		var counters map[K]*counter
		if old != nil {
			counters = *old
		}
		if c := counters[key]; c != nil {
			return c
		}
		if len(counters) >= limit {
			return &t.other
		}
		grown := make(map[K]*counter, len(counters)+1)
		maps.Copy(grown, counters)
		grown[key] = new(counter)
		t.counters.CompareAndSwap(old, &grown)
	}
}

func (t *counterTable[K]) deleteFunc(shouldDelete func(K, *counter) bool) {
	for old := t.counters.Load(); old != nil; old = t.counters.Load() {
		kept := maps.Clone(*old)
		maps.DeleteFunc(kept, shouldDelete)
		if t.counters.CompareAndSwap(old, &kept) {
			return
		}
	}
}
