package replica

import (
	"sync/atomic"
	"time"

	"github.com/starling-db/starling/storage"
)

// counterSampleLifetime is how long a node reports a counter after the last write that it coordinated.
const counterSampleLifetime = 15 * time.Minute

// fullestCounter remembers the recently written counter with the most writers, if they exceed
// counterWritersSoftLimit. The zero value is ready to use.
type fullestCounter struct {
	sample atomic.Pointer[counterSample]
}

type counterSample struct {
	bucket, token uint64
	sort          string
	writers       int
	at            time.Time
}

// record notes a counter's number of writers. Of two concurrent calls, the smaller counter may win until
// the next write of the larger one.
func (f *fullestCounter) record(key storage.Key, writers int, now time.Time) {
	old := f.load(now)
	isSame := old.bucket == key.Bucket && old.token == key.Token && old.sort == string(key.Sort)
	switch {
	case writers > counterWritersSoftLimit && (isSame || writers > old.writers):
		f.sample.Store(&counterSample{key.Bucket, key.Token, string(key.Sort), writers, now})
	case isSame:
		f.sample.Store(nil)
	}
}

// load returns the zero sample if there is no recent one.
func (f *fullestCounter) load(now time.Time) counterSample {
	if s := f.sample.Load(); s != nil && now.Sub(s.at) < counterSampleLifetime {
		return *s
	}
	return counterSample{}
}

// FullestCounter returns the bucket ID and the number of writers of the fullest counter whose writes this
// node has recently coordinated. Both are zero if no such counter has many writers.
func (p *Replicas) FullestCounter() (bucket uint64, writers int) {
	s := p.fullestCounter.load(time.Now())
	return s.bucket, s.writers
}
