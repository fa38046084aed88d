package transaction

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/starling-db/starling/coordinator"
	"github.com/starling-db/starling/internal/rpcerr"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

const (
	// snapshotTimeout limits the duration of ReadSnapshot. It must be far below the age at which a
	// tombstone can be purged. Otherwise, an absent item could be written, deleted and purged
	// unnoticed between two reads.
	snapshotTimeout = 10 * time.Second
	// maxConcurrentReads limits a snapshot's concurrent reads. Item sizes are known only after the
	// reads, so this bounds the memory that an oversized snapshot uses before it fails.
	maxConcurrentReads = 16
)

// Reader performs linearizable reads that resolve locks.
type Reader interface {
	GetLinearizable(context.Context, coordinator.GetRequest) (coordinator.GetResult, error)
}

// ReadSnapshot reads items as of one instant. It reads all items twice (a "double collect"). If both
// passes return the same versions, then all those versions were current at a moment between the
// passes. Otherwise it retries.
func ReadSnapshot(ctx context.Context, r Reader, gets []coordinator.GetRequest) ([]coordinator.GetResult, error) {
	ctx, cancel := context.WithTimeout(ctx, snapshotTimeout)
	defer cancel()
	var first, second []coordinator.GetResult
	err := retryConflicts(ctx, func() (err error) {
		if first, err = readEachOnce(ctx, r, gets); err != nil || len(gets) == 1 {
			return err
		}
		if second, err = readEachOnce(ctx, r, gets); err != nil {
			return err
		}
		if !slices.EqualFunc(first, second, sameVersion) || isPastDeadline(ctx) {
			return errRetry
		}
		return nil
	})
	return first, err
}

// sameVersion reports whether two reads returned the same version. It compares dots instead of
// values, because an item can change and then change back. It also compares the tombstone flags,
// because an expired value becomes a tombstone with the same dot.
func sameVersion(a, b coordinator.GetResult) bool {
	x, y := a.State.Versions, b.State.Versions
	return len(x) == len(y) && (len(x) == 0 || x[0].Dot == y[0].Dot && x[0].Tombstone == y[0].Tombstone)
}

// readEachOnce reads the items concurrently. It fails if their total size exceeds MaxBytes.
func readEachOnce(ctx context.Context, r Reader, gets []coordinator.GetRequest) ([]coordinator.GetResult, error) {
	results := make([]coordinator.GetResult, len(gets))
	var total atomic.Int64
	reads, ctx := errgroup.WithContext(ctx)
	reads.SetLimit(maxConcurrentReads)
	for i, get := range gets {
		reads.Go(func() (err error) {
			if ctx.Err() != nil { // GetLinearizable would contact the owners even though ctx has ended
				return ctx.Err()
			}
			if results[i], err = r.GetLinearizable(ctx, get); err != nil {
				return err
			}
			size := len(get.Item.Partition) + len(get.Item.Sort)
			for _, v := range results[i].State.Versions {
				size += len(v.Value)
			}
			if total.Add(int64(size)) > MaxBytes {
				return rpcerr.Invalid(pb.Reason_REASON_VALUE_TOO_LARGE,
					"the snapshot's keys and values exceed %d bytes; read fewer items", MaxBytes)
			}
			return nil
		})
	}
	return results, reads.Wait()
}
