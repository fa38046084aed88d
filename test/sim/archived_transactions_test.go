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
	withArchivedBank(t, 3, func(b *archivedBank) {
		b.add("a", "x", 100)
		b.add("b", "old", 1)
		b.add("b", "checked", 1)
		finish := b.stalled(transaction.StepLocked, b.item("a", "x").Add(-1), b.item("a", "y").Add(1))
		pending := b.nextSecond()
		finish()
		finish = b.stalled(transaction.StepCommitted, b.item("a", "x").Add(-30), b.item("b", "new").Add(30),
			b.item("b", "old").Delete(), b.item("b", "checked").Check(client.IfAtLeast(1)))
		b.want(b.contents("a"), "map[x:69 y:1]") // the scan resolves only this bucket's lock
		committed := b.nextSecond()
		finish()
		time.Sleep(10 * time.Second)
		b.want(b.restored("a", pending), "map[x:100]")
		b.want(b.restored("a", committed), "map[x:69 y:1]")
		b.want(b.restored("b", committed), "map[checked:1 new:30]")
	})
}

func TestRestoreWithoutRecords(t *testing.T) {
	withArchivedBank(t, 1, func(b *archivedBank) {
		time.Sleep(5 * time.Second)
		before := b.archive.Names()
		finish := b.stalled(transaction.StepCommitted, b.item("a", "x").Add(1))
		r := client.RestoreRequest{Bucket: "a", To: "copy", At: b.nextSecond(), Apply: true}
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
		b.want(b.awaitRestore(r.To).Restoring, "true")
		r.AllowPartial = true
		b.must(b.c.RestoreBucket(b.Context(), r))
		if got := b.awaitRestore(r.To).RestoreMissing; !strings.Contains(fmt.Sprint(got), "records are incomplete") {
			b.Errorf("the partial restore reports %q", got)
		}
	})
}

func TestRestorePlansWithTransactions(t *testing.T) {
	withArchivedBank(t, 1, func(b *archivedBank) {
		const records = metadata.TransactionBucket
		unused := b.nextSecond()
		b.stalled(transaction.StepLocked, b.item("a", "x").Add(1))()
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
		at := b.nextSecond()
		time.Sleep(5 * time.Second)
		b.must(nil, b.c.DropBucket(b.Context(), "a"))
		time.Sleep(time.Minute)
		all, err := b.c.RestoreCluster(b.Context(), client.ClusterRestoreRequest{At: at, SkipUsers: true})
		b.must(nil, err)
		b.want(len(all.Buckets), "3")

		a, err := maintenance.Open(b.Context(), maintenance.Options{
			Store: b.archive.Store(), Key: b.key, Now: time.Now, ParseMetadata: backup.SummarizeMetadata,
		})
		b.must(nil, err)
		report, err := a.Survey(b.Context(), all.ClusterID)
		b.must(nil, err)
		b.want(len(report.Buckets), "3")
	})
}

// reject runs a transaction that locks the given items of bucket "a" and then aborts.
func (b *archivedBank) reject(keys ...string) {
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
		transaction.StepLocked: {
			"[hidden reverted true plain reverted false start reverted true]", "map[end:1 released:1 since:2]",
		},
	} {
		withArchivedBank(t, 1, func(b *archivedBank) {
			b.add("a", "released", 1)
			finish := b.stalled(step, b.item("a", "start").Add(1))
			r := client.UndoRequest{Bucket: "a", From: b.nextSecond(), Apply: true}
			finish()
			b.reject("released", "absent")
			b.add("a", "plain", 1)
			b.stalled(step, b.item("a", "hidden").Add(1))()
			b.add("a", "hidden", 1)
			finish = b.stalled(step, b.item("a", "end").Add(1), b.item("a", "since").Add(1))
			r.To = b.nextSecond()
			finish()
			b.add("a", "since", 1)
			b.reject("plain")
			time.Sleep(10 * time.Second)

			task, items := b.undo(r)
			b.want(items, want.items)
			b.want(task.Counter("transactional").Done, fmt.Sprint(len(items)-1))
			b.want(b.contents("a"), want.contents)
		})
	}
}

// events returns a bucket's change feed events from the given time until now, as sorted and
// deduplicated key=value strings.
func (b *archivedBank) events(bucket string, from time.Time) (out []string) {
	until := b.nextSecond()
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
	withArchivedBank(t, 1, func(b *archivedBank) {
		from := b.nextSecond()
		b.add("a", "x", 1) // the lock hides this write in the log
		b.reject("x", "absent")
		finish := b.stalled(transaction.StepLocked, b.item("a", "x").Add(1), b.item("a", "y").Add(5))
		b.want(b.events("a", from), "[x=1]")
		finish()
		b.nextSecond()
		// Recovery must unlock these items without the coordinator.
		finish = b.stalled(transaction.StepCommitted, b.item("a", "x").Delete(), b.item("a", "y").Add(1))
		time.Sleep(10 * time.Second)
		b.want(b.events("a", from), "[x= x=1 x=2 y=5 y=6]")
		finish()
	})
}

func TestWatchOfDataTypes(t *testing.T) {
	withArchivedBank(t, 1, func(b *archivedBank) {
		b.create("counter", client.ConflictCounter)
		b.create("merge", client.ConflictMerge)
		from, key := b.nextSecond(), client.NewKey("k", "")
		for _, value := range []string{"first", "second"} {
			b.must(b.c.Counter("counter", key).Add(b.Context(), 2))
			b.must(b.c.Put(b.Context(), "merge", key, []byte(value)))
			b.nextSecond()
		}
		b.want(b.events("counter", from), "[k=2 k=4]")
		b.want(b.events("merge", from), "[k=first k=second]")
	})
}
