package integration

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/testcluster"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/long"
)

// watchRecorder records the events and checkpoints that a watch has delivered.
type watchRecorder struct {
	c      *cluster
	cancel context.CancelFunc
	done   chan struct{}

	mu              sync.Mutex
	latestEvents    map[string]client.Event // latest event by partition key
	seenValues      map[string]bool         // every value delivered so far
	checkpointTimes []time.Time
	err             error
}

// startWatch starts watching a bucket and waits for the first checkpoint or an error.
func (c *cluster) startWatch(cl *client.Client, bucket string, o client.WatchOptions) *watchRecorder {
	c.t.Helper()
	ctx, cancel := context.WithCancel(context.Background())
	w := &watchRecorder{
		c: c, cancel: cancel, done: make(chan struct{}), latestEvents: map[string]client.Event{},
		seenValues: map[string]bool{},
	}
	go func() {
		defer close(w.done)
		for changes, err := range cl.Watch(ctx, bucket, o, client.Timeout(callTimeout)) {
			w.recordChanges(changes, err)
		}
	}()
	c.t.Cleanup(w.stop)
	c.Eventually("the stream begins", func() bool { return len(w.checkpoints()) > 0 || w.lastErr() != nil })
	return w
}

func (w *watchRecorder) recordChanges(changes client.Changes, err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, e := range changes.Events {
		k := string(e.Key.Partition)
		if e.Last().Compare(w.latestEvents[k].Last()) >= 0 {
			w.latestEvents[k] = e
		}
		for _, v := range e.Versions {
			w.seenValues[string(v.Value)] = true
		}
	}
	if !changes.Until.IsZero() {
		w.checkpointTimes = append(w.checkpointTimes, changes.Until)
	}
	w.err = err
}

func (w *watchRecorder) stop() {
	w.cancel()
	<-w.done
}

func (w *watchRecorder) lastErr() error {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.err
}

func (w *watchRecorder) checkpoints() []time.Time {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Clone(w.checkpointTimes)
}

// values returns the latest value of each live item, by partition key.
func (w *watchRecorder) values() map[string]string {
	w.mu.Lock()
	defer w.mu.Unlock()
	out := map[string]string{}
	for k, e := range w.latestEvents {
		if value, err := e.Value(); err == nil {
			out[k] = string(value)
		}
	}
	return out
}

// waitCheckpointAfter waits until the watch has delivered a checkpoint after the given time.
func (w *watchRecorder) waitCheckpointAfter(at time.Time) {
	w.c.t.Helper()
	w.c.eventuallyWithWrites("a checkpoint after "+at.Format(time.TimeOnly), func() bool {
		if err := w.lastErr(); err != nil {
			w.c.t.Fatal(err)
		}
		all := w.checkpoints()
		return len(all) > 0 && all[len(all)-1].After(at)
	})
}

// TestWatchMissesNothing checks that all acknowledged writes of several writers arrive while one
// node is killed and another restarts, also when resuming from any checkpoint.
func TestWatchMissesNothing(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Options{Configure: withLongRequestTimeout(newArchiveConfigurer(t))})
		c.setArchiving(true)
		c.createBucket(&pb.Bucket{Name: "b", Conflict: pb.ConflictPolicy_CONFLICT_POLICY_LWW})
		cl := c.Client()
		w := c.startWatch(cl, "b", client.WatchOptions{})

		type write struct {
			key, value string
			at         time.Time // when the write began
		}
		var mu sync.Mutex
		var acknowledged []write
		ctx, cancel := context.WithCancel(t.Context())
		var writers sync.WaitGroup
		for i := range 4 {
			writers.Go(func() {
				for n := 0; ctx.Err() == nil; n++ {
					key, at := fmt.Sprintf("k%d-%d", i, n), time.Now()
					if _, err := cl.Set(context.Background(), "b", client.NewKey(key, ""), []byte("v"+key)); err == nil {
						mu.Lock()
						acknowledged = append(acknowledged, write{key, "v" + key, at})
						mu.Unlock()
					}
					time.Sleep(5 * time.Millisecond)
				}
			})
		}
		waitForMoreWrites := func() {
			t.Helper()
			mu.Lock()
			want := len(acknowledged) + 200
			mu.Unlock()
			c.Eventually("more writes", func() bool { mu.Lock(); defer mu.Unlock(); return len(acknowledged) >= want })
		}
		c.Eventually("some checkpoints", func() bool { return len(w.checkpoints()) >= 3 })
		waitForMoreWrites()
		c.Crash(3)
		waitForMoreWrites()
		c.Stop(4)
		c.Start(4)
		waitForMoreWrites()
		cancel()
		writers.Wait()
		end := time.Now()
		w.waitCheckpointAfter(end)
		w.stop()
		got := w.values()
		for _, a := range acknowledged {
			if got[a.key] != a.value {
				t.Errorf("%s is missing, written at %v", a.key, a.at)
			}
		}

		checkpoints := slices.Compact(w.checkpoints())
		if len(checkpoints) < 3 {
			t.Errorf("checkpoints %v", checkpoints)
		}
		var again []*watchRecorder
		for _, at := range checkpoints {
			again = append(again, c.startWatch(cl, "b", client.WatchOptions{From: at}))
		}
		for i, at := range checkpoints {
			again[i].waitCheckpointAfter(end)
			again[i].stop()
			got := again[i].values()
			for _, a := range acknowledged {
				if a.at.After(at) && got[a.key] != a.value {
					t.Errorf("from %v on %s is missing, written at %v", at, a.key, a.at)
				}
			}
		}
	})
}

// TestWatchWhenANodeLeaves checks that the changes of a departed node, which no member has in its
// log, are read from the archive.
func TestWatchWhenANodeLeaves(t *testing.T) {
	long.Test(t)
	testcluster.Test(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Options{
			Nodes: 4, Configure: withLongRequestTimeout(newArchiveConfigurer(t)),
		})
		c.setArchiving(true)
		c.waitArchived(0) // initially each node also archives writes that other nodes coordinated
		cl := c.Client()
		w := c.startWatch(cl, "", client.WatchOptions{})
		want := map[string]string{}
		write := func(first, at int) {
			for i := first; i < first+100; i++ {
				want[numberedName("k", i)] = "v"
				c.put(at, &pb.PutRequest{Key: key(numberedName("k", i), ""), Value: []byte("v")})
			}
		}
		write(0, 3)
		c.applyRingChanges(0, c.ringChange(pb.RingChange_KIND_LEAVE, 3))
		<-c.Node(3).Done()
		write(100, 0)
		end := time.Now()
		late := c.startWatch(cl, "", client.WatchOptions{From: w.checkpoints()[0]})
		for who, w := range map[string]*watchRecorder{"the continuous watch": w, "the resumed watch": late} {
			w.waitCheckpointAfter(end)
			if got := w.values(); !maps.Equal(got, want) {
				t.Errorf("%s has %d items, want %d", who, len(got), len(want))
			}
		}
	})
}

// TestWatchFromTheBeginning builds a copy of a bucket from a watch: first the existing items, then
// updates, deletes and expirations.
func TestWatchFromTheBeginning(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Options{
			Nodes: 3, Configure: withLongRequestTimeout(newArchiveConfigurer(t)),
		})
		cl := c.Client()
		set := func(key, value string, opts ...client.CallOption) {
			t.Helper()
			_, err := cl.Set(t.Context(), "", client.NewKey(key, ""), []byte(value),
				append(opts, client.Timeout(callTimeout))...)
			must(t, err)
		}
		want := map[string]string{}
		for i := range 50 {
			want[numberedName("a", i)] = "old"
			set(numberedName("a", i), "old")
		}
		set("b", "another prefix")
		for _, o := range []client.WatchOptions{{}, {Beginning: true}} {
			for _, err := range cl.Watch(t.Context(), "", o) {
				if e, ok := errors.AsType[*client.Error](err); !ok || e.Reason != "ARCHIVE" {
					t.Errorf("without an archive: %v", err)
				}
			}
		}
		c.setArchiving(true)
		w := c.startWatch(cl, "", client.WatchOptions{Beginning: true, Prefix: []byte("a")})
		if got := w.values(); !maps.Equal(got, want) {
			t.Errorf("%d items at first, want %d", len(got), len(want))
		}
		set("a0007", "new")
		want["a0007"] = "new"
		set("a0050", "created")
		want["a0050"] = "created"
		_, err := cl.Delete(t.Context(), "", client.NewKey("a0008", ""))
		must(t, err)
		delete(want, "a0008")
		expires := time.Now().Add(time.Hour)
		set("a0009", "expires", client.TTL(time.Hour))
		want["a0009"] = "expires"
		set("a0010", "expired", client.TTL(time.Millisecond))
		delete(want, "a0010")
		set("b", "not watched")
		w.waitCheckpointAfter(time.Now())
		w.stop()
		if got := w.values(); !maps.Equal(got, want) {
			t.Errorf("%d items, want %d", len(got), len(want))
		}
		if e := w.latestEvents["a0008"]; len(e.Versions) != 1 || !e.Versions[0].Tombstone || e.Versions[0].Time().IsZero() {
			t.Errorf("deleted: %+v", e)
		}
		if left := w.latestEvents["a0009"].Versions[0].Expires.Sub(expires).Abs(); left > time.Minute {
			t.Errorf("expires %v from when it should", left)
		}
		if _, seen := w.latestEvents["b"]; seen {
			t.Error("the watch delivered an item outside its prefix")
		}
	})
}

// TestWatchOfALargeItem does not run in parallel, because under the race detector its value starves
// other test clusters for seconds.
func TestWatchOfALargeItem(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Options{Nodes: 1, Configure: withLongRequestTimeout(newArchiveConfigurer(t))})
		c.setArchiving(true)
		cl := c.Client()
		large := strings.Repeat("large", 1<<20) // exceeds gRPC's default message size limit
		set := func(value string) {
			t.Helper()
			_, err := cl.Set(t.Context(), "", client.NewKey("a", ""), []byte(value), client.Timeout(callTimeout))
			must(t, err)
		}
		set(large)
		w := c.startWatch(cl, "", client.WatchOptions{Beginning: true})
		if w.values()["a"] != large {
			t.Error("the initial events lack the large item")
		}
		set("another" + large)
		w.waitCheckpointAfter(time.Now())
		if w.values()["a"] != "another"+large {
			t.Error("the update of the large item was not delivered")
		}
	})
}

func TestWatchRejectsInvalidRequests(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Options{
			Nodes: 1, Configure: withLongRequestTimeout(newArchiveConfigurer(t)),
		})
		c.setArchiving(true)
		cl := c.Client()
		for what, o := range map[string]struct {
			bucket string
			client.WatchOptions
			want error
		}{
			"before the archive": {"", client.WatchOptions{From: time.Now().Add(-time.Hour)}, client.ErrWatchTooOld},
			"long ago":           {"", client.WatchOptions{From: time.Unix(1, 0)}, client.ErrWatchTooOld},
			"in the future":      {"", client.WatchOptions{From: time.Now().Add(time.Hour)}, client.ErrInvalidArgument},
			"before 1970":        {"", client.WatchOptions{From: time.Unix(-1, 0)}, client.ErrInvalidArgument},
			"two beginnings":     {"", client.WatchOptions{From: time.Now(), Beginning: true}, client.ErrInvalidArgument},
			"no such bucket":     {"none", client.WatchOptions{}, client.ErrUnknownBucket},
		} {
			for changes, err := range cl.Watch(t.Context(), o.bucket, o.WatchOptions) {
				if !errors.Is(err, o.want) {
					t.Errorf("%s: %+v, %v", what, changes, err)
					break
				}
			}
		}
	})
}

// TestWatchOfARestoredBucket checks that a watch cannot resume from before a restore, because
// restored items produce no events.
func TestWatchOfARestoredBucket(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Options{
			Nodes: 1, Configure: withLongRequestTimeout(newArchiveConfigurer(t)),
		})
		c.setArchiving(true)
		c.waitArchived(0)
		c.createBucket(&pb.Bucket{Name: "from"})
		before := time.Now()
		c.put(0, &pb.PutRequest{Bucket: "from", Key: key("k", ""), Value: []byte("v")})
		c.waitArchived(0)
		c.restoreAndWait(0, &pb.RestoreBucketRequest{Bucket: "from", To: "to"})
		cl := c.Client()
		for changes, err := range cl.Watch(t.Context(), "to", client.WatchOptions{From: before}) {
			if !errors.Is(err, client.ErrWatchTooOld) {
				t.Fatalf("from before the restore: %+v, %v", changes, err)
			}
		}
		w := c.startWatch(cl, "to", client.WatchOptions{Beginning: true})
		c.put(0, &pb.PutRequest{Bucket: "to", Key: key("new", ""), Value: []byte("v")})
		w.waitCheckpointAfter(time.Now())
		if got, want := w.values(), map[string]string{"k": "v", "new": "v"}; !maps.Equal(got, want) {
			t.Errorf("%v, want %v", got, want)
		}
	})
}
