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
	at, ok := r.pickExactSecond(r.verifyArchive())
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
		if r.archiveHasPendingWrite(archive.BoundaryBefore(at)) {
			stats.RestoredLocks++
		}
	}
}

// pickExactSecond returns a random second at which clients were active, and to which both buckets
// can be restored exactly. restorable is the result of verifyArchive.
func (r *run) pickExactSecond(restorable map[string]archive.Spans) (at time.Time, ok bool) {
	for _, second := range r.plan.rng("restore").Perm(int((r.plan.Length - r.plan.Idle).Seconds())) {
		offset := time.Duration(second+1) * time.Second
		if offset > idleFrom {
			offset += r.plan.Idle
		}
		at, ok = r.log.start.Add(offset).Truncate(time.Second), true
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

// archiveHasPendingWrite reports whether any item's newest archived state at a time is locked for a
// write.
func (r *run) archiveHasPendingWrite(at causal.HLC) bool {
	newest := map[string]causal.Ballot{}
	pending := map[string]bool{}
	err := forEachArchivedState(r.c.archive, func(key []byte, s causal.State) {
		k := string(key)
		if len(s.Versions) == 0 || max(s.Versions[0].Dot.HLC, s.Transaction().Changed) > at ||
			s.Ballot().Compare(newest[k]) < 0 {
			return
		}
		newest[k] = s.Ballot()
		delete(pending, k)
		if s.Lock() != nil && s.Lock().Pending != nil {
			pending[k] = true
		}
	})
	if err != nil {
		r.violate("read the archive: %v", err)
	}
	return len(pending) > 0
}
