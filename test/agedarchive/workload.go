package agedarchive

import (
	"fmt"
	"iter"
	"time"
)

// The buckets of the workload. Orders is a DynamoDB table with the string key "id".
const (
	Carts    = "carts"
	Profiles = "profiles"
	Sessions = "sessions"
	Accounts = "accounts"
	Orders   = "orders"
)

const (
	numNodes = 3
	// numHotKeys is no multiple of numNodes, so that the nodes take turns in writing each key. A key rests
	// for 28 minutes, in which garbage collection removes its causal history.
	numHotKeys = 5000
	// Every uniqueKeyPeriod-th write has a key of its own, so that an answer depends on all parts of the log.
	uniqueKeyPeriod = 97
	deletePeriod    = 11
)

// Write is a put or a delete. The workload applies each one to all five buckets.
type Write struct {
	Time     time.Time
	Key      string
	IsDelete bool

	number int // the position in the workload, which also selects the coordinator
}

func (w Write) coordinator() int { return w.number % numNodes }

// Value returns the value that the write leaves in a bucket, which is empty after a delete.
func (w Write) Value(bucket string) string {
	if w.IsDelete {
		return ""
	}
	return fmt.Sprintf(`{"id":{"S":%q},"v":{"S":"%s %d"}}`, w.Key, bucket, w.number)
}

// Workload is a fixed schedule of writes, in which every node writes to every bucket once a second. It tells
// a test what the archive must contain without reading it.
type Workload struct {
	Start, End time.Time // whole seconds
}

// Writes yields the writes from the whole second from until before the whole second to, oldest first.
func (l Workload) Writes(from, to time.Time) iter.Seq[Write] {
	number := func(t time.Time) int { return numNodes * int(max(0, t.Sub(l.Start)/time.Second)) }
	return func(yield func(Write) bool) {
		for n := number(from); n < min(number(to), number(l.End)); n++ {
			offset := time.Duration(n/numNodes)*time.Second + time.Duration(1+n%numNodes)*200*time.Millisecond
			w := Write{Time: l.Start.Add(offset), Key: fmt.Sprint("hot", n%numHotKeys), number: n}
			if n%uniqueKeyPeriod == 0 {
				w.Key = fmt.Sprint("unique", n)
			} else {
				w.IsDelete = n%deletePeriod == 0
			}
			if !yield(w) {
				return
			}
		}
	}
}

// ValuesAt returns a bucket's values by key, as they were when the given second began.
func (l Workload) ValuesAt(bucket string, at time.Time) map[string]string {
	latest := make(map[string]Write)
	for w := range l.Writes(l.Start, at) {
		latest[w.Key] = w
	}
	values := make(map[string]string)
	for key, w := range latest {
		if !w.IsDelete {
			values[key] = w.Value(bucket)
		}
	}
	return values
}
