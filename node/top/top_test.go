package top

import (
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/internal/metadata"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

type bucketList []*metadata.Bucket

func newBuckets(names ...string) *bucketList {
	var l bucketList
	for i, name := range names {
		b := new(metadata.Bucket)
		b.ID, b.Name = uint64(i+1), name
		l = append(l, b)
	}
	return &l
}

func (l *bucketList) snapshot() Buckets           { return l }
func (l *bucketList) Buckets() []*metadata.Bucket { return *l }

func (l *bucketList) Bucket(name string) (*metadata.Bucket, bool) {
	return l.find(func(b *metadata.Bucket) bool { return b.Name == name })
}

func (l *bucketList) BucketByID(id uint64) (*metadata.Bucket, bool) {
	return l.find(func(b *metadata.Bucket) bool { return b.ID == id })
}

func (l *bucketList) find(matches func(*metadata.Bucket) bool) (*metadata.Bucket, bool) {
	if i := slices.IndexFunc(*l, matches); i >= 0 {
		return (*l)[i], true
	}
	return nil, false
}

func access(user, bucket, key string, bytes int) *Access {
	return &Access{User: user, Bucket: bucket, PartitionKey: []byte(key), Requests: 1, Bytes: bytes}
}

func requestsByLabel(totals []Total) map[string]uint64 {
	out := map[string]uint64{}
	for _, t := range totals {
		out[t.Label] += t.Requests
	}
	return out
}

func merged(limit int, nodes ...*Recorder) *pb.TopResponse {
	m := NewMerger()
	for _, r := range nodes {
		m.Add(r.Report("", limit))
	}
	return m.Response(limit, func(string, []byte) bool { return true })
}

func TestSeriesAreBounded(t *testing.T) {
	names := []string{"default", otherLabel}
	for i := range 2 * maxSeries {
		names = append(names, fmt.Sprint("b", i))
	}
	list := newBuckets(names...)
	r := NewRecorder(list.snapshot)
	for i := range 1000 {
		r.Record(access("", fmt.Sprint("made-up", i), "k", 1))
	}
	r.Record(access("", "", "k", 1))
	var wg sync.WaitGroup
	for _, name := range names[1:] {
		wg.Go(func() { r.Record(access(name, name, "k", 1)) })
	}
	wg.Wait()
	buckets, users := r.Totals()
	const overflow = maxSeries + 1 + 1 // including the name "other"
	if got := requestsByLabel(buckets); len(buckets) != maxSeries+1 || len(got) != len(buckets) ||
		got["default"] != 1 || got[otherLabel] != 1000+overflow {
		t.Errorf("buckets: %v", buckets)
	}
	if got := requestsByLabel(users); len(users) != maxSeries+1 || got[anonymousLabel] != 1001 || got[otherLabel] != overflow {
		t.Errorf("users: %v", users)
	}

	*list = *newBuckets("default", "new")
	r.Totals()
	r.Record(access("", "new", "k", 1))
	buckets, _ = r.Totals()
	if got := requestsByLabel(buckets); len(got) != 3 || got["new"] != 1 || got["default"] != 1 {
		t.Errorf("after dropping buckets: %v", got)
	}
}

func TestSamplingStopsByItself(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := NewRecorder(newBuckets("default").snapshot)
		a := access("ann", "", "key", 10)
		checkIdle := func() {
			t.Helper()
			r.mu.Lock() // Record would deadlock if it took the lock
			defer r.mu.Unlock()
			if r.current.Load() != nil || r.window.previous != nil {
				t.Fatal("the recorder is sampling")
			}
			if allocs := testing.AllocsPerRun(100, func() { r.Record(a) }); allocs != 0 {
				t.Errorf("Record allocates %v times", allocs)
			}
		}
		checkIdle()
		if got := merged(1, r); len(got.Keys)+len(got.Buckets) != 0 {
			t.Errorf("the first report: %v", got)
		}
		for range idleTimeout / time.Second {
			r.Record(a)
			time.Sleep(time.Second)
		}
		got := merged(1, r)
		if len(got.Keys) != 1 || math.Abs(got.Keys[0].RequestRate-1) > 0.3 || got.WindowMs > 2*periodLength.Milliseconds() {
			t.Errorf("at one request per second: %v", got)
		}
		time.Sleep(idleTimeout + time.Second)
		r.Record(a)
		checkIdle()
	})
}

// Three nodes receive 300,000 requests in five seconds, for keys drawn from a million.
func TestHotKeyAmongMillion(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		list, rng := newBuckets("default"), rand.New(rand.NewPCG(1, 2))
		nodes := []*Recorder{NewRecorder(list.snapshot), NewRecorder(list.snapshot), NewRecorder(list.snapshot)}
		merged(3, nodes...)
		for range 5 {
			for i := range 60_000 {
				a := access("user"+strconv.Itoa(i%7), "", strconv.Itoa(rng.IntN(1_000_000)), 100)
				switch {
				case i == 1:
					a = access("uploader", "", "heavy", 1<<20)
				case i%200 == 0: // a quarter of the hot key's requests come from other users
					a.PartitionKey = []byte("hot")
				case i%50 == 0:
					a = access("noisy", "", "hot", 100)
				}
				nodes[rng.IntN(len(nodes))].Record(a)
			}
			time.Sleep(time.Second)
		}
		if stride := nodes[0].current.Load().stride.Load(); stride < 8 {
			t.Errorf("one in %d requests is sampled", stride)
		}
		got := merged(3, nodes...)
		if hot := got.Keys[0]; string(hot.PartitionKey) != "hot" || hot.User != "noisy" || math.Abs(hot.RequestRate-1200) > 360 {
			t.Errorf("the first key is %v, want hot with 1200 requests/s", hot)
		}
		if !slices.ContainsFunc(got.Keys, func(e *pb.TopEntry) bool { return string(e.PartitionKey) == "heavy" }) {
			t.Errorf("the leader by bytes is missing: %v", got.Keys)
		}
		if math.Round(got.Total.RequestRate) != 60_000 {
			t.Errorf("total: %v", got.Total)
		}
	})
}

func TestReportSumsWhatItCannotName(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		list := newBuckets("default", "dropped")
		r := NewRecorder(list.snapshot)
		r.Report("", 1)
		r.Record(access("ann", "dropped", "secret", 1))
		r.Record(access("ann", "unknown", "secret", 1))
		for i := range maxFlows + 8 {
			r.Record(access(fmt.Sprint("u", i), "", "", 1))
		}
		*list = (*list)[:1]
		time.Sleep(time.Second)
		got := merged(2, r)
		if len(got.Keys) != 0 || got.Total.RequestRate != maxFlows+10 ||
			!got.Buckets[1].Other || got.Buckets[1].RequestRate != 12 ||
			!got.Users[0].Other || got.Users[0].RequestRate != 10 || got.Users[1].User != "ann" {
			t.Errorf("got %v", got)
		}
		if got := r.Report("default", 1); len(got.Buckets) != maxFlows-2 {
			t.Errorf("the report for one bucket has %d flows", len(got.Buckets))
		}
	})
}

func TestLongKeysAreTruncated(t *testing.T) {
	r := NewRecorder(newBuckets("default").snapshot)
	r.Report("", 1)
	prefix := strings.Repeat("k", maxKeyBytes)
	r.Record(access("", "", prefix+"1", 1))
	r.Record(access("", "", prefix+"2", 1))
	got := merged(10, r).Keys
	if len(got) != 2 || !got[0].Truncated || string(got[0].PartitionKey) != prefix {
		t.Errorf("got %v", got)
	}
}

func BenchmarkRecord(b *testing.B) {
	for _, sampling := range []bool{false, true} {
		b.Run(fmt.Sprint("sampling=", sampling), func(b *testing.B) {
			r, a := NewRecorder(newBuckets("default").snapshot), access("ann", "", "key", 100)
			if sampling {
				r.Report("", 1)
			}
			b.RunParallel(func(loop *testing.PB) {
				for loop.Next() {
					r.Record(a)
				}
			})
		})
	}
}
