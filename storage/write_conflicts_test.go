package storage

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/starling-db/starling/causal"
)

// lwwReplicas is a set of stores whose clocks advance together.
type lwwReplicas []*testStore

func openLWWReplicas(t testing.TB) lwwReplicas {
	return lwwReplicas{openTestStore(t, vfs.NewMem()), openTestStore(t, vfs.NewMem()), openTestStore(t, vfs.NewMem())}
}

func (r lwwReplicas) advance(d time.Duration) {
	for _, s := range r {
		s.time.advance(d)
	}
}

func (r lwwReplicas) conflictCount(bucket uint64) (n uint64) {
	for _, s := range r {
		n += s.Conflicts().Count(bucket)
	}
	return n
}

// putLWW applies a write, and returns the merge that replicates it.
func (s *testStore) putLWW(t testing.TB, k Key, w causal.Write, hints ...NodeID) MergeRequest {
	r, _, err := s.Put(t.Context(), PutRequest{Key: k, Policy: causal.LastWriteWins, Write: w, HintTargets: hints})
	if err != nil {
		t.Fatal(err)
	}
	return MergeRequest{Key: k, Policy: causal.LastWriteWins, State: r.State}
}

// A single sequential writer must not be reported as a last-write-wins conflict. It picks a random
// coordinator for each write, replication takes up to 400 ms, and repair redelivers states of any
// age.
func TestSingleWriterCausesNoConflicts(t *testing.T) {
	type delivery struct {
		dueMs int64
		to    *testStore
		merge MergeRequest
	}
	r, k, rng := openLWWReplicas(t), testKey("hot", ""), rand.New(rand.NewPCG(1, 2))
	var pending []delivery
	var history []MergeRequest
	for range 2000 {
		s, now := r[rng.IntN(3)], r[0].time.ms.Load()
		m := s.putLWW(t, k, s.newWrite("v"))
		history = append(history, m)
		for _, to := range r {
			pending = append(pending, delivery{now + rng.Int64N(400), to, m})
		}
		r[rng.IntN(3)].merge(t, history[rng.IntN(len(history))])
		pause := rng.Int64N(3)
		if rng.IntN(150) == 0 || len(history) > 1800 {
			pause = []int64{100, 2000, 59_999, 60_000, 60_001, 3_600_000}[rng.IntN(6)]
		}
		slices.SortFunc(pending, func(a, b delivery) int { return int(a.dueMs - b.dueMs) })
		for ; len(pending) > 0 && pending[0].dueMs <= now+pause; pending = pending[1:] {
			r.advance(time.UnixMilli(pending[0].dueMs).Sub(s.time.now()))
			pending[0].to.merge(t, pending[0].merge)
		}
		r.advance(time.UnixMilli(now + pause).Sub(s.time.now()))
	}
	if n := r.conflictCount(k.Bucket); n != 0 {
		t.Errorf("got %d conflicts, want 0", n)
	}
}

func TestConflictDetection(t *testing.T) {
	const short, long = 5 * time.Second, time.Hour
	r := openLWWReplicas(t)
	for i, c := range []struct {
		name string
		// gap is the time from the losing write to the winning write. delay is the time from the
		// winning write until the two are merged.
		gap, delay time.Duration
		overwrites int // further writes on the winner's coordinator
		change     func(loser, winner *causal.Write)

		replicated bool // the winner's coordinator has the loser
		hinted     bool // the loser's coordinator stores a hint
		toWinner   bool // the loser is sent to the winner's coordinator, instead of the reverse
		fromHint   bool
		purged     bool
		want       uint64
	}{
		{name: "short partition", gap: short, want: 1},
		{name: "simultaneous writes", delay: short, want: 1},
		{name: "long partition, handoff", gap: long, hinted: true, fromHint: true, want: 1},
		{name: "long partition, repair", gap: long, delay: short, hinted: true, want: 1},
		{name: "long partition, fallback", gap: long, toWinner: true, fromHint: true, want: 1},
		{name: "hot key in a partition", gap: short, overwrites: 70, hinted: true, fromHint: true, want: 1},
		{name: "lost delete", gap: short, change: func(l, _ *causal.Write) { l.Tombstone = true }, want: 1},

		{name: "replication in flight"},
		{name: "hint in flight", toWinner: true, fromHint: true},
		{name: "overwrite", gap: short, delay: short, replicated: true, hinted: true},
		{name: "overwrite while an owner is down", gap: long, replicated: true, hinted: true},
		{name: "stale replica", gap: long, delay: long, replicated: true, fromHint: true},
		{name: "stale replica of a hot key", gap: short, overwrites: 70, replicated: true},
		{name: "stale repair", gap: long, replicated: true, toWinner: true},
		{name: "purged history", gap: short, delay: long, replicated: true, purged: true},
		{name: "retry", gap: short, change: func(l, w *causal.Write) { *w = *l }},
		{name: "two deletes", gap: short, change: func(l, w *causal.Write) { l.Tombstone, w.Tombstone = true, true }},
		{name: "expired value", gap: short, change: func(l, _ *causal.Write) { l.TTL = time.Second }},
	} {
		t.Run(c.name, func(t *testing.T) {
			k, first, second := bucketKey(uint64(i+1), "k", ""), r[0].newWrite("loser"), causal.Write{}
			if c.change != nil {
				c.change(&first, &second)
			}
			var hints []NodeID
			if c.hinted {
				hints = []NodeID{testNodeID(1)}
			}
			loser := r[0].putLWW(t, k, first, hints...)
			r[2].merge(t, loser)
			if c.replicated {
				r[1].merge(t, loser)
			}
			r.advance(c.gap + time.Millisecond)
			m, to := r[1].putLWW(t, k, second), r[0]
			for range c.overwrites {
				m = r[1].putLWW(t, k, r[1].newWrite("winner"))
			}
			r.advance(c.delay)
			if h := m.State.MaxHLC(); c.purged {
				m.State, _ = causal.Purge(causal.State{Versions: m.State.Versions, Floor: h, PurgeLevel: h}, h, h)
			}
			if c.toWinner {
				m, to = loser, r[1]
			}
			m.FromHint = c.fromHint
			for _, s := range []*testStore{to, to, r[2]} { // duplicates and other replicas add nothing
				s.merge(t, m)
			}
			if got := r.conflictCount(k.Bucket); got != c.want {
				t.Errorf("got %d conflicts, want %d", got, c.want)
			}
		})
	}
}

func TestConflictLogIsBounded(t *testing.T) {
	s := openTestStore(t, vfs.NewMem())
	log, hot := s.Conflicts(), testKey("hot", strings.Repeat("s", 1000))
	for i := range 50 {
		log.Add(Conflict{Key: testKey(fmt.Sprint(i), "")})
		log.Add(Conflict{Key: hot, Discarded: causal.Dot{HLC: causal.HLC(i)}})
	}
	clear(hot.Partition) // callers reuse their buffers
	got := log.Samples(hot.Bucket)
	if n := log.Count(hot.Bucket); n != 100 || len(got) != maxConflictSamples || string(got[0].Key.Partition) != "31" {
		t.Fatalf("got %d conflicts and the samples %v", n, got)
	}
	if c := got[len(got)-1]; string(c.Key.Partition) != "hot" ||
		len(c.Key.Sort) != maxSampledKeyBytes || !c.KeyTruncated {
		t.Errorf("got %v, want a truncated copy of the hot key", c)
	}
	must(t, s.DropBucket(t.Context(), hot.Bucket))
	if got := log.Samples(hot.Bucket); len(got) > 0 {
		t.Errorf("a dropped bucket still has the samples %v", got)
	}
}

func TestSiblingReadsCountUntilTheBucketIsDropped(t *testing.T) {
	s := openTestStore(t, vfs.NewMem())
	log, read := s.SiblingReads(), Conflict{Key: testKey("k", ""), Values: 2}
	log.Add(read)
	log.Add(read)
	if n, samples := log.Count(read.Key.Bucket), log.Samples(read.Key.Bucket); n != 2 || len(samples) != 1 {
		t.Errorf("got %d reads and the samples %v, want 2 reads of one item", n, samples)
	}
	must(t, s.DropBucket(t.Context(), read.Key.Bucket))
	if len(log.byBucket) > 0 {
		t.Errorf("a dropped bucket left %v", log.byBucket)
	}
}

// BenchmarkConflictCheck compares the cost of the conflict check for an ordinary overwrite with
// that of a whole unsynced merge.
func BenchmarkConflictCheck(b *testing.B) {
	r, k := openLWWReplicas(b), testKey("k", "")
	first := r[0].putLWW(b, k, r[0].newWrite("first"))
	r[1].merge(b, first)
	m := r[1].putLWW(b, k, r[1].newWrite("second"))
	for name, actor := range map[string]causal.Actor{"replica": 0, "creator": first.State.Versions[0].Dot.Actor} {
		b.Run(name, func(b *testing.B) {
			old := record{state: first.State, actor: actor}
			for b.Loop() {
				r[0].recordConflict(&old, &m)
			}
		})
	}
	b.Run("merge", func(b *testing.B) {
		for b.Loop() {
			m.State.Versions[0].Dot.HLC++
			r[2].merge(b, m)
		}
	})
}

// A network partition delays a client's first attempt at a write, and its retry succeeds on another
// node. When the first attempt finally arrives, it overwrites a newer write. That must be reported
// as a conflict.
func TestDelayedAttemptIsAConflict(t *testing.T) {
	r := openLWWReplicas(t)
	for i, bothDelayed := range []bool{false, true} {
		k, retried := bucketKey(uint64(i+1), "k", ""), r[0].newWrite("retried")
		r[0].putLWW(t, k, retried, testNodeID(1))
		r.advance(time.Second)
		lost := r[1].newWrite("lost")
		r[1].putLWW(t, k, lost)
		if r.advance(time.Second); bothDelayed {
			r[0].putLWW(t, k, lost)
		}
		r.advance(time.Millisecond)
		r[0].merge(t, r[1].putLWW(t, k, retried))
		got := r[0].Conflicts().Samples(k.Bucket)
		if len(got) != 1 || got[0].Discarded.HLC.Millis() < lost.RequestID.Millis() {
			t.Errorf("bothDelayed=%t: got %v, want one conflict for the lost write", bothDelayed, got)
		}
	}
}
