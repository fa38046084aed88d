package scenario

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/node/config"
	"github.com/starling-db/starling/test/check"
	"github.com/starling-db/starling/test/history"
	"github.com/starling-db/starling/test/memcluster"
	"github.com/starling-db/starling/test/workload"
)

// TestCheckersAllowForTombstoneGC checks that the checkers accept the same history before and after
// tombstone GC. After GC, the final read no longer shows the tombstone that superseded the deleted
// write. The checkers must not report that as data loss, but must still report a missing live
// value.
func TestCheckersAllowForTombstoneGC(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := memcluster.StartWith(t, func(cfg *config.Config) { cfg.RepairInterval = 10 * time.Second }, "a", "b", "c")
		cl, err := client.Open(t.Context(), c.Addrs(), client.DialWith(c.Dial))
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = cl.Close() }() // never fails
		run := writeWithTombstoneSibling(t, cl)
		readAndCheck := func(when string, want ...string) {
			t.Helper()
			if err := workload.ReadFinalStates(t.Context(), cl, run); err != nil {
				t.Fatal(err)
			}
			var got []string
			for _, v := range run.Finals[0].Read {
				got = append(got, v.Value)
			}
			if !slices.Equal(got, want) {
				t.Fatalf("%s the item has the values %q, want %q", when, got, want)
			}
			for _, v := range check.All(run) {
				t.Errorf("%s: %v", when, v)
			}
		}

		time.Sleep(55 * time.Second)
		readAndCheck("before purging", "", "new")
		if run.PurgedBefore != 0 {
			t.Errorf("PurgedBefore is %v, want 0 because all writes are too recent to be purged", run.PurgedBefore)
		}
		time.Sleep(time.Minute)
		readAndCheck("after purging", "new")

		run.Finals[0].Read = nil
		if violations := check.All(run); len(violations) != 1 ||
			violations[0].Checker != "durable" || violations[0].Op != 2 {
			t.Errorf("got violations %v, want one durability violation for the last write", violations)
		}
	})
}

// writeWithTombstoneSibling writes an item, deletes it, and writes it again without a context.
func writeWithTombstoneSibling(t *testing.T, cl *client.Client) *history.Run {
	t.Helper()
	key := history.Key{Bucket: "default", Partition: "k"}
	run := &history.Run{Buckets: map[string]history.Bucket{key.Bucket: {Policy: history.Siblings, N: 3}}, Ops: []history.Op{
		{Kind: history.Put, Value: "old", Blind: true},
		{Kind: history.Delete, ReplacesAll: true}, {Kind: history.Put, Value: "new", Blind: true},
	}}
	began := time.Now()
	for i := range run.Ops {
		time.Sleep(time.Second)
		op := &run.Ops[i]
		op.Index, op.Key, op.Start, op.Attempts, op.Quorum, op.Strict = i, key, time.Since(began), 1, 3, true
		id, err := cl.NewRequestID()
		if err != nil {
			t.Fatal(err)
		}
		var w *client.Written
		options := []client.CallOption{client.WithRequestID(id), client.W(client.All), client.Strict()}
		if op.Kind == history.Put {
			w, err = cl.Put(t.Context(), key.Bucket, client.NewKey(key.Partition, ""), []byte(op.Value), options...)
		} else {
			w, err = cl.Delete(t.Context(), key.Bucket, client.NewKey(key.Partition, ""), options...)
		}
		if err != nil {
			t.Fatal(err)
		}
		op.Write, op.Dot, op.Acks, op.Outcome, op.End = history.IDOf(id), w.Dot, w.Acknowledged, history.Done, time.Since(began)
	}
	return run
}
