package restore

import (
	"context"
	"errors"
	"slices"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup/history"
	"github.com/starling-db/starling/internal/metadata"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/storage/extsort"
)

// applyCommittedLocks completes the transactions that had committed, but still held locks, at the
// restore time. The items sorter holds the bucket's archived item states, and the function adds the
// transactions' writes to that sorter. If the restore tolerates an incomplete archive, the result
// describes the gaps in the archived transaction records.
func applyCommittedLocks(
	ctx context.Context, cut *history.ConsistentCut, items *extsort.Sorter, opts SortOptions,
) (missing []string, err error) {
	locks := NewLockResolver(opts.FS, opts.FS.PathJoin(opts.Dir, "locks"))
	defer func() { err = errors.Join(err, locks.Close()) }()
	var merger history.Merger
	err = items.ForEachSorted(ctx,
		func(part []byte) error { return merger.AddEncoded(causal.Linear, part) },
		func(key []byte) error { return locks.Add(key, merger.Take()) })
	if err != nil {
		return nil, err
	}
	gaps, err := locks.Resolve(ctx, cut, func(key []byte, s causal.State) error {
		return history.SortVersions(items, key, nil, s)
	})
	for _, gap := range history.DescribeGaps(gaps) {
		missing = append(missing, "transactions may be restored in part, because their records are incomplete: "+gap)
	}
	return missing, err
}

// mayHaveTransactions reports whether b is linearizable, and its cluster had used transactions by the given time.
func mayHaveTransactions(b *pb.Bucket, at causal.HLC, versions []*metadata.ArchivedDocument) bool {
	return b.GetConflict() == pb.ConflictPolicy_CONFLICT_POLICY_LINEAR &&
		slices.ContainsFunc(versions, func(t *metadata.ArchivedDocument) bool {
			records, found := transactionRecordBucket(t)
			return found && records.Created <= at
		})
}

// warnAboutTransactions adds the reasons why the restore may include only a part of a transaction.
func (p *Plan) warnAboutTransactions() {
	if len(p.Restore.GetPrefix()) > 0 {
		p.warnOfPartialTransactions("if they also wrote items outside the prefix")
	}
	if p.NextExactTime != 0 {
		p.warnOfPartialTransactions("because the archive has no exact state for this time")
	}
	if p.Restore.GetAllowPartial() {
		p.warnOfPartialTransactions("if the archive is incomplete")
	}
}

// warnOfPartialTransactions warns that the restore may include only some writes of a transaction,
// unless the bucket cannot contain transactional writes.
func (p *Plan) warnOfPartialTransactions(reason string) {
	if p.mayHaveTransactions {
		p.Warnings = append(p.Warnings, "transactions may be restored in part "+reason)
	}
}
