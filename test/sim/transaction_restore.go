package sim

import (
	"context"
	"slices"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/restore"
	"github.com/starling-db/starling/test/check/transactions"
)

const partialTransactionReported = "partial transaction reported"

// restoreTransactions restores both transaction buckets to the same random second, among those that
// can be restored exactly. The restored balances must add up to zero.
func (r *run) restoreTransactions() {
	if !r.awaitArchive() {
		return
	}
	locks := r.readLockHistory()
	at, ok := r.firstExactSecond(r.restoreCandidates(locks))
	if !ok {
		r.coverage.Excuse(restoreChecker, noExactTime, 1)
		return
	}
	r.trace.add(clientHost, "restore the transactions to %v", at)
	var all []restoredBucket
	for _, name := range transactions.Buckets {
		restored, err := r.restoreBucket(name, at)
		if err != nil {
			r.addViolation("restore bucket %s at %v: %v", name, at, err)
			return
		}
		all = append(all, restored)
	}
	accounts, total, err := r.transactions.RestoredBalances(context.Background(), "restored-")
	if err != nil {
		r.addViolation("read the restored accounts: %v", err)
		return
	}
	if !r.judgeRestoredTotal(all, accounts, total) {
		return
	}
	stats := &r.result.Stats.Transactions
	stats.CheckedRestores++
	if at.Before(r.workloadEnd) {
		r.coverage.Reach(pathRestoreMidRun, 1)
	}
	kind := locks.classify(at)
	if kind == halfApplied {
		stats.RestoredHalfApplied++
	}
	if kind != noPendingWrite {
		stats.RestoresWithLocks++
	}
}

// judgeRestoredTotal checks the sum of the balances in buckets that were restored to one time. It returns true if they
// have accounts, whose sum is right.
func (r *run) judgeRestoredTotal(restored []restoredBucket, accounts int, total int64) bool {
	switch {
	case total != 0 && slices.ContainsFunc(restored, r.hasLaterState):
		r.result.Stats.Transactions.PartialRestores++
		r.coverage.Excuse(restoreChecker, partialTransactionReported, 1)
	case total != 0:
		r.addViolation("the %d balances restored to %v add up to %d, want 0", accounts, restored[0].at, total)
	case accounts == 0:
		r.coverage.Excuse(restoreChecker, "no account yet", 1)
	default:
		r.coverage.Judge(restoreChecker, 1)
		return true
	}
	return false
}

// hasLaterState reports whether the manual lets b contain part of a transaction: its restore has warned of a later state,
// and its time is inexact. The time was exact when the restore began, but the evidence can reach the archive afterward.
func (r *run) hasLaterState(b restoredBucket) bool {
	if !slices.Contains(b.GetRestoreMissing(), restore.LaterStateNotice) {
		return false
	}
	next, err := r.planRestore(b.source, b.at)
	return err == nil && next.After(b.at)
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

// firstExactSecond returns the first candidate to which both buckets can be restored exactly, or else the
// first such time after the workload.
func (r *run) firstExactSecond(candidates []time.Time) (at time.Time, ok bool) {
	for _, at = range candidates {
		if next, ok := r.planRestores(transactions.Buckets[:], at); !ok || next.Equal(at) {
			return at, ok
		}
	}
	r.coverage.Reach(pathRestoreMoved, 1)
	return r.nextExactSecond(transactions.Buckets[:], r.workloadEnd.Truncate(time.Second).Add(time.Second))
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
