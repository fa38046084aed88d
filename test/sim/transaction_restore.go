package sim

import (
	"context"
	"strings"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup/archive"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/transactions"
)

// partialTransactionMessage identifies a restore that reports a part of a later transaction.
const partialTransactionMessage = "a transaction may be restored in part"

// restoreTransactions restores both buckets to one random exact second, and checks the balances.
func (r *run) restoreTransactions() {
	if _, ok := r.awaitArchive(); !ok {
		return
	}
	locks := r.readLockHistory()
	at, ok := r.firstExactSecond(r.restoreCandidates(locks))
	if !ok {
		r.result.Stats.Inexact++
		return
	}
	r.trace.add(clients, "restore the transactions to %v", at)
	for _, name := range transactions.Buckets {
		if _, _, err := r.restoreBucket(name, at.UnixMilli()); err != nil {
			r.violate("restore bucket %s at %v: %v", name, at, err)
			return
		}
	}
	stats := &r.result.Stats.Transactions
	switch accounts, total, err := r.transactions.RestoredBalances(context.Background(), "restored-"); {
	case err != nil:
		r.violate("read the restored accounts: %v", err)
	case total != 0 && strings.Contains(r.trace.String(), partialTransactionMessage):
		stats.Partial++
	case total != 0:
		r.violate("the balances restored to %v add up to %d, want 0", at, total)
	case accounts > 0:
		stats.Restored++
		if locks.hasPendingWrite(at) {
			stats.RestoredLocks++
		}
	}
}

// restoreCandidates returns the seconds at which clients were active, in random order. In most runs,
// seconds with a pending write come first.
func (r *run) restoreCandidates(locks lockHistory) []time.Time {
	rng := r.plan.rng("restore")
	prefersLocks := rng.IntN(4) > 0
	var preferred, rest []time.Time
	for _, second := range rng.Perm(int((r.plan.Length - r.plan.Idle).Seconds())) {
		offset := time.Duration(second+1) * time.Second
		if offset > idleFrom {
			offset += r.plan.Idle
		}
		if at := r.log.start.Add(offset).Truncate(time.Second); prefersLocks && locks.hasPendingWrite(at) {
			preferred = append(preferred, at)
		} else {
			rest = append(rest, at)
		}
	}
	return append(preferred, rest...)
}

// firstExactSecond returns the first candidate to which both buckets can be restored exactly.
func (r *run) firstExactSecond(candidates []time.Time) (at time.Time, ok bool) {
	restorable := r.verifyArchive()
	for _, at = range candidates {
		ok = true
		for _, name := range transactions.Buckets {
			ok = ok && r.isExact(name, at, restorable)
		}
		if ok || len(r.result.Violations) > 0 {
			break
		}
	}
	return at, ok
}

func (r *run) isExact(bucket string, at time.Time, restorable map[string]archive.Spans) bool {
	boundary := archive.BoundaryBefore(at)
	if times, overflowed := restorable[bucket]; overflowed && !times.Contains(archive.Span{From: boundary - 1, End: boundary}) {
		return false
	}
	req := &pb.RestoreBucketRequest{Bucket: bucket, AtMs: at.UnixMilli(), To: "restored-" + bucket}
	plan, err := call(r, restoreTimeout, func(ctx context.Context, admin pb.ClusterClient) (*pb.RestoreBucketResponse, error) {
		return admin.RestoreBucket(ctx, req)
	})
	if err != nil {
		r.violate("plan the restore of bucket %s at %v: %v", bucket, at, err)
	}
	return err == nil && plan.GetExactMs() == 0
}

// lockHistory holds the archived states of each item.
type lockHistory map[string][]archivedState

type archivedState struct {
	changed         causal.HLC
	ballot          causal.Ballot
	hasPendingWrite bool
}

func (r *run) readLockHistory() lockHistory {
	h := lockHistory{}
	err := forEachArchivedState(r.c.archive, func(key []byte, s causal.State) {
		if t := s.Transaction(); len(s.Versions) > 0 {
			state := archivedState{max(s.Versions[0].Dot.HLC, t.Changed), s.Ballot(), t.Lock != nil && t.Lock.Pending != nil}
			h[string(key)] = append(h[string(key)], state)
		}
	})
	if err != nil {
		r.violate("read the archive: %v", err)
	}
	return h
}

// hasPendingWrite reports whether the newest state of any item at a time is locked for a write.
func (h lockHistory) hasPendingWrite(at time.Time) bool {
	for _, states := range h {
		var newest archivedState
		for _, s := range states {
			if s.changed <= archive.BoundaryBefore(at) && s.ballot.Compare(newest.ballot) > 0 {
				newest = s
			}
		}
		if newest.hasPendingWrite {
			return true
		}
	}
	return false
}
