package sim

import (
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/export"
	"github.com/starling-db/starling/internal/backup/restore"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/internal/protocol/register"
	"github.com/starling-db/starling/node/replica"
	"github.com/starling-db/starling/node/transaction"
	"github.com/starling-db/starling/storage"
)

func TestUndoOfItemLockedThroughout(t *testing.T) {
	for step, want := range map[transaction.ProtocolStep]struct{ items, contents string }{
		transaction.StepAllLocked: {"[x reverted true y reverted true]", "map[x:100]"},
		transaction.StepCommitted: {"[]", "map[x:70 y:30]"},
	} {
		t.Run(string(step), func(t *testing.T) {
			withTxnBackupCluster(t, 1, func(b *txnBackupCluster) {
				b.add("a", "x", 100)
				finish := b.startStalledTxn(step, b.item("a", "x").Add(-30), b.item("a", "y").Add(30))
				r := client.UndoRequest{Bucket: "a", From: b.awaitNextSecond(), Apply: true}
				if next := transaction.StepCommitted; step != next {
					b.stallAfterStep.Store(&next)
					b.resume <- struct{}{}
					time.Sleep(100 * time.Millisecond)
				}
				b.must(b.c.Get(b.Context(), "a", client.NewKey("x", ""))) // unlocks only x
				r.To = b.awaitNextSecond()
				finish()
				time.Sleep(10 * time.Second)
				_, items := b.undo(r)
				b.checkEqual(items, want.items)
				b.checkEqual(b.contents("a"), want.contents)
			})
		})
	}
}

// A transaction counts from its commit, so a stalled one is in the window only if it commits there. Its item
// in bucket "b" stays locked throughout, and so is not in the window's log.
func TestUndoOfTransactionThatStaysLockedInOtherBucket(t *testing.T) {
	for step, want := range map[transaction.ProtocolStep]struct{ obstacles, contents string }{
		transaction.StepAllLocked: {"1", "map[plain:1 x:70]"},
		transaction.StepCommitted: {"0", "map[x:70]"},
	} {
		t.Run(string(step), func(t *testing.T) {
			withTxnBackupCluster(t, 1, func(b *txnBackupCluster) {
				b.add("a", "x", 100)
				finish := b.startStalledTxn(step, b.item("a", "x").Add(-30), b.item("b", "y").Add(30))
				r := client.UndoRequest{Bucket: "a", From: b.awaitNextSecond(), Apply: true}
				if next := transaction.StepCommitted; step != next {
					b.stallAfterStep.Store(&next)
					b.resume <- struct{}{}
					time.Sleep(100 * time.Millisecond)
				} else {
					finish()
					finish = func() {}
				}
				b.add("a", "plain", 1)
				r.To = b.awaitNextSecond()
				finish()
				time.Sleep(10 * time.Second)
				task, _ := b.undo(r)
				b.checkEqual(task.Counter("obstacles").Done, want.obstacles)
				b.checkEqual(b.contents("a"), want.contents)
			})
		})
	}
}

// makeUnrecoverableSecond returns a time for which the archive lacks the value of item x in bucket a. The true value
// is "1", but the archive holds only a Paxos proposal that overwrites it. That proposal is rejected after a
// transaction has written "2".
func (b *txnBackupCluster) makeUnrecoverableSecond() time.Time {
	first, rejected := b.firstWriteState([]byte("1")), b.requestID(time.Now())
	b.acceptProposal("a", "x", causal.ApplyRegisterWrite(first, nextDot(), causal.Write{RequestID: rejected}, 0))
	ambiguous := b.awaitNextSecond()
	lock := &causal.Lock{Attempt: b.requestID(time.Now()), Pending: &causal.PendingWrite{Value: []byte("2")}}
	later := causal.ApplyLock(causal.AcquireLock(first, nextDot(), lock), nextDot())
	b.acceptProposal("a", "x", causal.RecordRejection(later, nextDot(), rejected))
	return ambiguous
}

func TestUndoFailsAtUnrecoverableSecond(t *testing.T) {
	withTxnBackupCluster(t, 1, func(b *txnBackupCluster) {
		before := b.awaitNextSecond()
		b.startStalledTxn(transaction.StepAllLocked, b.item("a", "y").Add(1))()
		// An undo that starts or ends at this time needs the value, so it must fail.
		ambiguous := b.makeUnrecoverableSecond()
		after := b.awaitNextSecond()
		time.Sleep(10 * time.Second)

		for _, r := range []client.UndoRequest{{From: before, To: ambiguous}, {From: ambiguous, To: after}} {
			r.Bucket, r.Apply = "a", true
			task, err := b.c.StartUndo(b.Context(), r)
			b.must(nil, err)
			if got := fmt.Sprint(b.c.WaitTask(b.Context(), task.ID, nil)); !strings.Contains(got, "choose another second") {
				b.Errorf("undo from %v to %v: got %s, want a failure", r.From, r.To, got)
			}
		}
		req := client.RestoreRequest{Bucket: "a", At: ambiguous}
		_, err := export.Open(b.Context(), restore.NewReader(b.archive.Store(), b.key, slog.Default()), req)
		if !errors.Is(err, export.ErrInexact) {
			b.Errorf("an export of that second returned %v", err)
		}
		req.To, req.Apply = "copy", true
		if _, err := b.c.RestoreBucket(b.Context(), req); !strings.Contains(fmt.Sprint(err), "no exact state") {
			b.Errorf("a restore to that second returned %v", err)
		}
		req.AllowInexact = true
		b.must(b.c.RestoreBucket(b.Context(), req))
		b.awaitRestore("copy")
		b.checkEqual(b.contents("copy"), "map[x:2 y:1]")
		b.checkEqual(b.contents("a"), "map[x:2 y:1]")
		_, items := b.undo(client.UndoRequest{Bucket: "a", From: before, To: after, Apply: true})
		b.checkEqual(items, "[x reverted true y reverted true]")
	})
}

// A restore must also resolve the transaction locks that it finds only in a full backup. These
// locks are older than the backup's low watermark, so the restore skips their log entries.
func TestRestoreOfLocksInFullBackup(t *testing.T) {
	withTxnBackupCluster(t, 1, func(b *txnBackupCluster) {
		b.startStalledTxn(transaction.StepAllLocked, b.item("b", "x").Add(1))() // creates the transaction record bucket
		// Give the transaction attempts future timestamps, so that background recovery leaves their
		// locks alone until then.
		due := time.Now().Add(5 * time.Minute)
		lock := func(key string) *causal.Lock {
			id := b.requestID(due)
			l := &causal.Lock{Record: id, Attempt: id, Pending: &causal.PendingWrite{Value: []byte("new")}}
			b.acceptProposal("a", key, causal.AcquireLock(b.firstWriteState([]byte("old")), nextDot(), l))
			return l
		}
		lock("aborted")
		l, locked := lock("committed"), nextDot().HLC
		time.Sleep(time.Until(due) - time.Minute)
		b.must(b.c.StartFullBackup(b.Context()))
		time.Sleep(time.Until(due))
		if !b.hasFullBackupAfter(locked) {
			b.Fatal("no full backup covers the locks")
		}
		record, err := proto.Marshal(&peerpb.TransactionRecord{
			Phase: peerpb.TransactionRecord_PHASE_COMMITTED, Attempt: l.Attempt[:],
		})
		b.must(nil, err)
		b.acceptProposal(metadata.TransactionBucket, string(l.Record[:]), b.firstWriteState(record))
		at := b.awaitNextSecond()
		time.Sleep(10 * time.Second)
		b.checkEqual(b.restoredContents("a", at), "map[aborted:old committed:new]")
	})
}

// hasFullBackupAfter reports whether the archive has a full backup whose low watermark is after t.
func (b *txnBackupCluster) hasFullBackupAfter(t causal.HLC) bool {
	return slices.ContainsFunc(b.archive.Names(), func(path string) bool {
		_, name, _ := strings.Cut(path, "/")
		n, ok := archive.ParseName(name)
		return ok && n.Kind == archive.KindFullBackup && n.From > t
	})
}

// nextDot returns a dot that is newer than all earlier ones.
func nextDot() causal.Dot {
	time.Sleep(time.Millisecond)
	return causal.Dot{Actor: 1, HLC: causal.NewHLC(time.Now().UnixMilli(), 0)}
}

func (b *txnBackupCluster) requestID(at time.Time) causal.RequestID {
	id, err := causal.NewRequestID(at.UnixMilli(), rand.Reader)
	b.must(nil, err)
	return id
}

// firstWriteState returns the state of an item after its first write.
func (b *txnBackupCluster) firstWriteState(value []byte) causal.State {
	w := causal.Write{RequestID: b.requestID(time.Now()), Value: value}
	return causal.ApplyRegisterWrite(causal.State{}, nextDot(), w, 0)
}

// acceptProposal makes the first node accept a Paxos proposal for an item.
func (b *txnBackupCluster) acceptProposal(bucket, key string, s causal.State) {
	view, err := b.c.Ring(b.Context())
	b.must(nil, err)
	i := slices.IndexFunc(view.Buckets, func(x client.Bucket) bool { return x.Name == bucket })
	ballot := causal.Ballot{Number: uint64(nextDot().HLC), Actor: 1}
	answer, commit, err := b.acceptor.StartVote(b.Context(), storage.VoteRequest{
		Key:     replica.StorageKey(causal.ItemKey{Bucket: view.Buckets[i].ID, Partition: []byte(key)}),
		Message: register.Message[causal.State]{Kind: register.Accept, Ballot: ballot, Value: s.WithBallot(ballot)},
	})
	b.must(nil, err)
	b.must(nil, commit.Wait(b.Context()))
	b.checkEqual(answer.Granted, "true")
}
