package sim

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/backup"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/maintenance"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/node/transaction"
)

func TestRestoreResolvesLocks(t *testing.T) {
	withTxnBackupCluster(t, 4, func(b *txnBackupCluster) {
		b.add("a", "x", 100)
		b.add("b", "old", 1)
		b.add("b", "checked", 1)
		finish := b.startStalledTxn(transaction.StepAllLocked, b.item("a", "x").Add(-1), b.item("a", "y").Add(1))
		pending := b.awaitNextSecond()
		finish()
		finish = b.startStalledTxn(transaction.StepCommitted, b.item("a", "x").Add(-30), b.item("b", "new").Add(30),
			b.item("b", "old").Delete(), b.item("b", "checked").Check(client.IfAtLeast(1)))
		b.checkEqual(b.contents("a"), "map[x:69 y:1]") // the scan resolves only this bucket's lock
		committed := b.awaitNextSecond()
		finish()
		time.Sleep(10 * time.Second)
		b.checkEqual(b.restoredContents("a", pending), "map[x:100]")
		b.checkEqual(b.restoredContents("a", committed), "map[x:69 y:1]")
		b.checkEqual(b.restoredContents("b", committed), "map[checked:1 new:30]")
	})
}

func TestRestoreWithoutTransactionRecords(t *testing.T) {
	withTxnBackupCluster(t, 1, func(b *txnBackupCluster) {
		time.Sleep(5 * time.Second)
		before := b.archive.Names()
		finish := b.startStalledTxn(transaction.StepCommitted, b.item("a", "x").Add(1))
		r := client.RestoreRequest{Bucket: "a", To: "copy", At: b.awaitNextSecond(), Apply: true}
		finish()
		time.Sleep(10 * time.Second)
		b.must(nil, b.c.SetArchiving(b.Context(), false))
		time.Sleep(5 * time.Second)
		b.must(b.c.RestoreBucket(b.Context(), r))
		// Before the node begins the restore, corrupt every archived metadata object that lists the
		// internal bucket of transaction records.
		for _, name := range b.archive.Names() {
			if strings.Contains(name, archive.MetadataPrefix) && !slices.Contains(before, name) {
				b.must(nil, b.archive.Store().Replace(b.Context(), name, strings.NewReader("x"), 1))
			}
		}
		b.checkEqual(b.awaitRestore(r.To).Restoring, "true")
		r.AllowPartial = true
		b.must(b.c.RestoreBucket(b.Context(), r))
		if got := b.awaitRestore(r.To).RestoreMissing; !strings.Contains(fmt.Sprint(got), "records are incomplete") {
			b.Errorf("the partial restore reports %q", got)
		}
	})
}

func TestRestorePlansWithTransactions(t *testing.T) {
	withTxnBackupCluster(t, 1, func(b *txnBackupCluster) {
		const records = metadata.TransactionBucket
		unused := b.awaitNextSecond()
		b.startStalledTxn(transaction.StepAllLocked, b.item("a", "x").Add(1))()
		time.Sleep(time.Minute)
		for want, r := range map[string]client.RestoreRequest{
			"[]": {At: unused}, "other buckets": {}, "outside the prefix": {Prefix: []byte("x")},
			"incomplete": {AllowPartial: true},
		} {
			r.Bucket, r.To = "a", "copy"
			plan, err := b.c.RestoreBucket(b.Context(), r)
			if b.must(nil, err); !strings.Contains(fmt.Sprint(plan.Warnings), want) {
				b.Errorf("the warnings %q lack %q", plan.Warnings, want)
			}
		}
		_, from := b.c.RestoreBucket(b.Context(), client.RestoreRequest{Bucket: records, To: "copy"})
		_, into := b.c.RestoreBucket(b.Context(), client.RestoreRequest{Bucket: "a", To: records})
		_, undo := b.c.StartUndo(b.Context(), client.UndoRequest{Bucket: records, From: unused, To: time.Now()})
		for _, err := range []error{from, into, undo} {
			if !strings.Contains(fmt.Sprint(err), "is internal") {
				b.Errorf("got %v, want an error about the internal bucket", err)
			}
		}
		at := b.awaitNextSecond()
		time.Sleep(5 * time.Second)
		b.must(nil, b.c.DropBucket(b.Context(), "a"))
		time.Sleep(time.Minute)
		all, err := b.c.RestoreCluster(b.Context(), client.ClusterRestoreRequest{At: at, SkipUsers: true})
		b.must(nil, err)
		b.checkEqual(len(all.Buckets), "3")

		a, err := maintenance.Open(b.Context(), maintenance.Options{
			Store: b.archive.Store(), Key: b.key, Now: time.Now, ParseMetadata: backup.SummarizeMetadata,
		})
		b.must(nil, err)
		report, err := a.QuickVerify(b.Context(), all.ClusterID)
		b.must(nil, err)
		b.checkEqual(len(report.Buckets), "3")
	})
}

// runRejectedTxn runs a transaction that locks the given items of bucket "a" and then aborts.
func (b *txnBackupCluster) runRejectedTxn(keys ...string) {
	actions := []client.Action{b.item("b", "empty").Add(-1, client.IfAtLeast(1))}
	for _, key := range keys {
		actions = append(actions, b.item("a", key).Add(1000))
	}
	if _, err := b.c.Transactions().Write(b.Context(), actions); !errors.Is(err, client.ErrPrecondition) {
		b.Fatalf("got %v, want a rejection", err)
	}
}

func TestUndoOfTransactions(t *testing.T) {
	for step, want := range map[transaction.ProtocolStep]struct{ items, contents string }{
		transaction.StepCommitted: {
			"[end reverted true hidden reverted true plain reverted false since skipped true]",
			"map[released:1 since:2 start:1]",
		},
		transaction.StepAllLocked: {
			"[hidden reverted true plain reverted false start reverted true]", "map[end:1 released:1 since:2]",
		},
	} {
		t.Run(string(step), func(t *testing.T) {
			withTxnBackupCluster(t, 1, func(b *txnBackupCluster) {
				b.add("a", "released", 1)
				finish := b.startStalledTxn(step, b.item("a", "start").Add(1))
				r := client.UndoRequest{Bucket: "a", From: b.awaitNextSecond(), Apply: true}
				finish()
				b.runRejectedTxn("released", "absent")
				b.add("a", "plain", 1)
				b.startStalledTxn(step, b.item("a", "hidden").Add(1))()
				b.add("a", "hidden", 1)
				finish = b.startStalledTxn(step, b.item("a", "end").Add(1), b.item("a", "since").Add(1))
				r.To = b.awaitNextSecond()
				finish()
				b.add("a", "since", 1)
				b.runRejectedTxn("plain")
				time.Sleep(10 * time.Second)

				r.AllowPartial = step == transaction.StepCommitted // which skips the item "since"
				task, items := b.undo(r)
				b.checkEqual(items, want.items)
				b.checkEqual(task.Counter("transactional").Done, fmt.Sprint(len(items)-1))
				b.checkEqual(b.contents("a"), want.contents)
			})
		})
	}
}

// changeFeedEvents returns a bucket's change feed events from the given time until now, as sorted and
// deduplicated key=value strings.
func (b *txnBackupCluster) changeFeedEvents(bucket string, from time.Time) (out []string) {
	until := b.awaitNextSecond()
	for changes, err := range b.c.Watch(b.Context(), bucket, client.WatchOptions{From: from}) {
		b.must(nil, err)
		for _, e := range changes.Events {
			for _, v := range e.Versions {
				out = append(out, fmt.Sprintf("%s=%s", e.Key.Partition, v.Value))
			}
		}
		if !changes.Until.Before(until) {
			break
		}
	}
	slices.Sort(out)
	return slices.Compact(out)
}

func TestWatchOfTransactions(t *testing.T) {
	withTxnBackupCluster(t, 1, func(b *txnBackupCluster) {
		from := b.awaitNextSecond()
		b.add("a", "x", 1) // the lock hides this write in the log
		b.runRejectedTxn("x", "absent")
		finish := b.startStalledTxn(transaction.StepAllLocked, b.item("a", "x").Add(1), b.item("a", "y").Add(5))
		b.checkEqual(b.changeFeedEvents("a", from), "[x=1]")
		finish()
		b.awaitNextSecond()
		// Recovery must unlock these items without the coordinator.
		finish = b.startStalledTxn(transaction.StepCommitted, b.item("a", "x").Delete(), b.item("a", "y").Add(1))
		time.Sleep(10 * time.Second)
		b.checkEqual(b.changeFeedEvents("a", from), "[x= x=1 x=2 y=5 y=6]")
		finish()
	})
}

func TestWatchOfDataTypes(t *testing.T) {
	withTxnBackupCluster(t, 1, func(b *txnBackupCluster) {
		b.createBucket("counter", client.ConflictCounter)
		b.createBucket("merge", client.ConflictMerge)
		from, key := b.awaitNextSecond(), client.NewKey("k", "")
		for _, value := range []string{"first", "second"} {
			b.must(b.c.Counter("counter", key).Add(b.Context(), 2))
			b.must(b.c.Put(b.Context(), "merge", key, []byte(value)))
			b.awaitNextSecond()
		}
		b.checkEqual(b.changeFeedEvents("counter", from), "[k=2 k=4]")
		b.checkEqual(b.changeFeedEvents("merge", from), "[k=first k=second]")
	})
}
