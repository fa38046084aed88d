package sim

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/starling-db/starling/client"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/history"
)

// checkUndo restarts the stopped cluster, and undoes all writes to one restored bucket since its restore
// time. The bucket must then have the values of its restored copy, which checkRestored has validated.
func (r *run) checkUndo() {
	rng := r.plan.rng("undo")
	midRun := slices.DeleteFunc(slices.Clone(r.restored), func(b restoredBucket) bool { return b.at.After(r.workloadEnd) })
	// A crash can leave the archive with writes that a memory bucket has lost.
	candidates := slices.DeleteFunc(slices.Clone(midRun), func(b restoredBucket) bool {
		return r.plan.bucket(b.source).MemoryDurability && r.in.crashes > 0
	})
	excuse := history.NoExcuse
	switch {
	case !r.plan.hasBackups() || r.plan.Transactions:
		return
	case r.in.disksLost > 0:
		excuse = history.LostDisk
	case len(midRun) == 0:
		excuse = "no restore during the workload"
	case len(candidates) == 0:
		excuse = history.MemoryCrash
	default:
		b := pick(rng, candidates...)
		var err error
		if excuse, err = r.undo(b); err != nil {
			r.violate(undoChecker, "undo bucket %s from %v: %v", b.source, b.at, err)
		}
	}
	r.coverage.Tally(undoChecker).Count(excuse, 1)
}

func (r *run) undo(b restoredBucket) (history.Excuse, error) {
	for _, i := range r.in.survivingNodes() {
		if err := r.c.start(i); err != nil {
			return history.NoExcuse, fmt.Errorf("restart %s: %w", nodeName(i), err)
		}
	}
	if err := r.c.awaitReady(healTimeout, r.in.survivingNodes()); err != nil {
		return history.NoExcuse, err
	}
	if r.restorable != nil {
		return "spool overflow", nil // an undo needs the whole log since its start
	}
	afterLastWrite := r.workloadEnd.Add(maxIsolatedClockJump + 2*time.Second).Truncate(time.Second)
	until, ok := r.nextExactSecond([]string{b.source}, afterLastWrite)
	if !ok {
		return noExactTime, nil
	}
	// The comparison below decides whether a skipped item, such as a renewed one, has the right values.
	undo := client.UndoRequest{Bucket: b.source, From: b.at, To: until, Apply: true, AllowPartial: true}
	if err := r.runUndo(undo); err != nil {
		return history.NoExcuse, err
	}
	keys := r.keysOf(b.source)
	items, err := r.readItems(b.source, keys)
	if err != nil {
		return history.NoExcuse, err
	}
	r.reachIfPartitioned(pathUndoCutOff, b.at)
	for _, key := range keys {
		if got, want := liveValues(items[key]), liveValues(b.items[key]); !slices.Equal(got, want) {
			r.violate(undoChecker, "after an undo from %v, %v has the values %.40q, want %.40q", b.at, key, got, want)
		}
	}
	return history.NoExcuse, nil
}

// runUndo runs an undo to its end, and traces the items that it does not revert.
func (r *run) runUndo(req client.UndoRequest) error {
	r.trace.add(clientHost, "undo bucket %s from %v to %v", req.Bucket, req.From, req.To)
	ctx, cancel := context.WithTimeout(context.Background(), archiveTimeout+restoreTimeout)
	defer cancel()
	db := client.Through(r.c.members[r.in.survivingNodes()[0]].conn)
	task, err := db.StartUndo(ctx, req, client.Timeout(archiveTimeout))
	if err == nil {
		task, err = db.WaitTask(ctx, task.ID, nil)
	}
	if err != nil {
		return err
	}
	for it, err := range db.UndoItems(ctx, task.ID) {
		switch {
		case err != nil:
			return err
		case it.Outcome == client.UndoReverted:
			r.coverage.Reach(pathReverted, 1)
		default:
			r.trace.add(clientHost, "undo of %v: %s %s", it.Key, it.Outcome, it.Reason)
		}
	}
	if task.Error != "" {
		return errors.New(task.Error)
	}
	return nil
}

// liveValues returns the sorted values of the versions that are not tombstones.
func liveValues(versions []*pb.Version) (values []string) {
	for _, v := range versions {
		if !v.GetTombstone() {
			values = append(values, string(v.GetValue()))
		}
	}
	slices.Sort(values)
	return values
}
