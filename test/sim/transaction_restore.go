package sim

import (
	"context"
	"slices"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup"
	"github.com/starling-db/starling/internal/backup/archive"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/check/transactions"
)

// restoreTransactions restores both transaction buckets to the same random second, among those that
// can be restored exactly. The restored balances must add up to zero.
func (r *run) restoreTransactions() {
	if _, ok := r.awaitArchive(); !ok {
		return
	}
	locks := r.readLockHistory()
	at, ok := r.firstExactSecond(r.restoreCandidates(locks))
	if !ok {
		r.result.Stats.InexactRestores++
		return
	}
	r.trace.add(clientHost, "restore the transactions to %v", at)
	hasLaterState := false
	for _, name := range transactions.Buckets {
		restored, _, err := r.restoreBucket(name, at.UnixMilli())
		if err != nil {
			r.addViolation("restore bucket %s at %v: %v", name, at, err)
			return
		}
		hasLaterState = hasLaterState || slices.Contains(restored.GetRestoreMissing(), backup.PartialTransactionNotice)
	}
	stats := &r.result.Stats.Transactions
	switch accounts, total, err := r.transactions.RestoredBalances(context.Background(), "restored-"); {
	case err != nil:
		r.addViolation("read the restored accounts: %v", err)
	case total != 0 && hasLaterState:
		stats.PartialRestores++
	case total != 0:
		r.addViolation("the balances restored to %v add up to %d, want 0", at, total)
	case accounts > 0:
		stats.CheckedRestores++
		kind := locks.classify(at)
		if kind == halfApplied {
			stats.RestoredHalfApplied++
		}
		if kind != noPendingWrite {
			stats.RestoresWithLocks++
		}
	}
}

// restoreCandidates returns the seconds at which clients were active, in random order. In most
// runs, seconds with a transaction in progress come first, because they are rare.
func (r *run) restoreCandidates(locks lockHistory) []time.Time {
	rng := r.plan.rng("restore")
	prefersLocks := rng.IntN(4) > 0
	var byKind [noPendingWrite + 1][]time.Time
	duration := min(r.plan.Duration, r.workloadEnd.Sub(r.log.start))
	for _, second := range rng.Perm(int((duration - r.plan.ClientPause).Seconds())) {
		offset := time.Duration(second+1) * time.Second
		if offset > clientPauseStart {
			offset += r.plan.ClientPause
		}
		at, kind := r.log.start.Add(offset).Truncate(time.Second), noPendingWrite
		if prefersLocks {
			kind = locks.classify(at)
		}
		byKind[kind] = append(byKind[kind], at)
	}
	return slices.Concat(byKind[:]...)
}

// firstExactSecond returns the first candidate to which both buckets can be restored exactly.
func (r *run) firstExactSecond(candidates []time.Time) (at time.Time, ok bool) {
	restorable := r.verifyArchive()
	for _, at = range candidates {
		ok = true
		for _, name := range transactions.Buckets {
			ok = ok && r.canRestoreExactly(name, at, restorable)
		}
		if ok || len(r.result.Violations) > 0 {
			break
		}
	}
	return at, ok
}

func (r *run) canRestoreExactly(bucket string, at time.Time, restorable map[string]archive.Spans) bool {
	boundary := archive.BoundaryBefore(at)
	times, overflowed := restorable[bucket]
	if overflowed && !times.Contains(archive.Span{From: boundary - 1, End: boundary}) {
		return false
	}
	req := &pb.RestoreBucketRequest{Bucket: bucket, AtMs: at.UnixMilli(), To: "restored-" + bucket}
	plan, err := retryAdminCall(r, restoreTimeout,
		func(ctx context.Context, admin pb.ClusterClient) (*pb.RestoreBucketResponse, error) {
			return admin.RestoreBucket(ctx, req)
		})
	if err != nil {
		r.addViolation("plan the restore of bucket %s at %v: %v", bucket, at, err)
	}
	return err == nil && plan.GetExactMs() == 0
}

// lockHistory holds the archived states of each item.
type lockHistory map[string][]archivedState

type archivedState struct {
	changedAt causal.HLC
	ballot    causal.Ballot
	// The request IDs of the stored version and, if the item is locked, of the transaction attempt
	// with a pending write to it.
	writeID, pendingAttemptID causal.RequestID
}

func (r *run) readLockHistory() lockHistory {
	h := lockHistory{}
	err := forEachArchivedState(r.c.archive, func(key []byte, s causal.State) {
		for _, v := range s.Versions {
			state := archivedState{
				changedAt: max(v.Dot.HLC, s.Transaction().Changed), ballot: s.Ballot(), writeID: v.RequestID,
			}
			if l := s.Lock(); l != nil && l.Pending != nil {
				state.pendingAttemptID = l.Attempt
			}
			h[string(key)] = append(h[string(key)], state)
		}
	})
	if err != nil {
		r.addViolation("read the archive: %v", err)
	}
	return h
}

// restorePointKind classifies a restore time by how far the transactions in progress had got.
type restorePointKind int

const (
	halfApplied restorePointKind = iota // a transaction has both applied and pending writes
	onlyPending
	noPendingWrite
)

func (h lockHistory) classify(at time.Time) restorePointKind {
	written := map[causal.RequestID]bool{}
	var pending []causal.RequestID
	for _, states := range h {
		var newest archivedState
		for _, s := range states {
			if s.changedAt > archive.BoundaryBefore(at) {
				continue
			}
			written[s.writeID] = true
			if s.ballot.Compare(newest.ballot) > 0 {
				newest = s
			}
		}
		if !newest.pendingAttemptID.IsZero() {
			pending = append(pending, newest.pendingAttemptID)
		}
	}
	switch {
	case slices.ContainsFunc(pending, func(id causal.RequestID) bool { return written[id] }):
		return halfApplied
	case len(pending) > 0:
		return onlyPending
	}
	return noPendingWrite
}
