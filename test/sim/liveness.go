package sim

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/test/history"
)

const (
	// livenessTimeout limits each stage of the recovery from a shortage.
	livenessTimeout = 5 * time.Minute
	// requestPatience limits the retries of a request that must work on full disks.
	requestPatience = 30 * time.Second
	// otherDataBytes is the disk space allowed for the sessions' items, tombstones and metadata.
	otherDataBytes = 2 << 20
)

// checkLiveness checks that the cluster recovers from the plan's shortage, which stays as it is. It
// runs after the load and the faults, and reports success.
func (r *run) checkLiveness() bool {
	r.trace.add(clientHost, "the load has stopped: %v", r.plan.Scarcity)
	check := r.checkSmallDisks
	if r.plan.Scarcity.LinkBytesPerSecond > 0 {
		check = r.checkThinLink
	}
	r.coverage.Judge(livenessChecker, 1)
	err := check()
	if err != nil {
		r.violate(livenessChecker, "%v; the plan has %v", err, r.plan.Scarcity)
	}
	return err == nil
}

// await calls each condition until all return nil in one pass. It restarts the nodes that stop, as a
// service manager would. After the time limit, it returns everything that is still wrong.
func (r *run) await(what string, limit time.Duration, conditions ...func(context.Context) error) error {
	for start := time.Now(); ; time.Sleep(2 * time.Second) {
		r.in.restartStoppedNodes()
		isLast := time.Since(start) >= limit
		var problems []string
		for _, condition := range conditions {
			ctx, cancel := context.WithTimeout(context.Background(), requestPatience)
			err := condition(ctx)
			cancel()
			if err != nil {
				if problems = append(problems, err.Error()); !isLast {
					break
				}
			}
		}
		if len(problems) == 0 {
			if waited := time.Since(start); waited >= 2*time.Second {
				r.trace.add(clientHost, "waited %v for %s", waited, what)
			}
			return nil
		}
		if isLast {
			return fmt.Errorf("waited %v for %s: %s", limit, what, strings.Join(problems, "; "))
		}
	}
}

// checkSmallDisks checks that full disks serve reads, let the cluster grow and accept removals, and
// that the cluster then returns to normal.
func (r *run) checkSmallDisks() error {
	if strings.Contains(r.trace.String(), "disk is nearly full") {
		r.coverage.Reach(pathDiskFilled, 1)
	}
	if err := r.await("the nodes to be ready", healTimeout, r.nodesAreReady); err != nil {
		return err
	}
	if err := r.checkReadsOnFullDisks(); err != nil {
		return err
	}
	if r.plan.SpareNodes > 0 { // a join always fits
		if err := r.finishTopologyChange(); err != nil {
			return err
		}
	}
	if err := r.removeLoad(); err != nil {
		return err
	}
	err := r.await("the cluster to recover", livenessTimeout,
		r.spaceIsFree, r.hintsAreDelivered, r.ringIsStable, r.writesAreAccepted)
	if err == nil && len(r.plan.TopologyChanges) > 0 { // by now, a leave fits too
		err = r.finishTopologyChange()
	}
	return err
}

// removeLoad removes the load's items, or waits for them to expire.
func (r *run) removeLoad() error {
	if r.load.Removal == Expiry {
		time.Sleep(time.Until(r.workloadEnd.Add(loadTTL + time.Second)))
	}
	for steps := range slices.Chunk(r.load.removalSteps(), numLoadPartitionKeys/2) {
		err := r.await(string(r.load.Removal)+" to be accepted", requestPatience, func(ctx context.Context) error {
			errs := make([]error, len(steps))
			var running sync.WaitGroup
			for i, step := range steps {
				running.Go(func() { errs[i] = step(ctx) })
			}
			running.Wait()
			return cmp.Or(errs...)
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// fullDiskPattern matches the errors that blame a full disk.
var fullDiskPattern = regexp.MustCompile(`(?i)disk.(is )?full|the disk holding`)

// checkReadsOnFullDisks checks that no session's read failed for lack of space. It also reads the
// items of the first failed puts, whose replicas are the most likely to differ.
func (r *run) checkReadsOnFullDisks() error {
	for _, op := range r.log.Ops() {
		if op.Kind == history.Read && fullDiskPattern.MatchString(op.Error) {
			return fmt.Errorf("a read failed for lack of space: %s", formatOp(&op))
		}
	}
	const maxReads = 16
	failed := slices.DeleteFunc(slices.Clone(r.load.items), func(it loadItem) bool { return it.acknowledged })
	for _, it := range failed[:min(len(failed), maxReads)] {
		err := r.await(fmt.Sprintf("a read of %v, whose put failed", it), requestPatience, func(ctx context.Context) error {
			_, err := r.load.db.Get(ctx, it.bucket, it.key)
			return err
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// finishTopologyChange waits for the plan's join or leave to commit. It starts the change if the
// operator has not.
func (r *run) finishTopologyChange() error {
	change := r.plan.TopologyChanges[0]
	return r.await(fmt.Sprintf("the %s to commit", change.Kind), livenessTimeout, r.ringIsStable,
		func(ctx context.Context) error {
			view, err := r.operator.describeRing(ctx)
			if err != nil || !view.GetMoving() && len(memberIndexes(view)) != r.plan.Nodes {
				return err
			}
			if err := r.operator.runChange(ctx, change, r.plan.rng("late move")); err != nil {
				return fmt.Errorf("it cannot start: %w", err)
			}
			return errors.New("it has only just started")
		})
}

func (r *run) nodesAreReady(ctx context.Context) error {
	view, err := r.operator.describeRing(ctx)
	if err != nil {
		return err
	}
	return r.c.awaitReady(0, memberIndexes(view))
}

func (r *run) ringIsStable(ctx context.Context) error {
	view, err := r.operator.describeRing(ctx)
	if err == nil && view.GetMoving() {
		return fmt.Errorf("epoch %d is still rebalancing: %v", view.GetEpoch(), view.GetWaiting())
	}
	return err
}

func (r *run) hintsAreDelivered(context.Context) error {
	left, err := r.c.pendingHints(r.c.activeNodes())
	if err == nil && len(left) > 0 {
		return fmt.Errorf("hints are left: %v", left)
	}
	return err
}

// spaceIsFree checks that the data files of each node are little larger than the items that remain.
func (r *run) spaceIsFree(context.Context) error {
	limit := r.load.keptBytes() + otherDataBytes
	var problems []string
	for _, i := range r.c.activeNodes() {
		space := r.c.members[i].disk.space
		var dataBytes int64
		for name, size := range space.Files() {
			if !isSpareFile(name) {
				dataBytes += size
			}
		}
		if dataBytes > limit {
			problems = append(problems, fmt.Sprintf("%s has %d KiB of data and %d KiB free, in %v",
				nodeName(i), dataBytes>>10, space.FreeBytes()>>10, space.Files()))
		}
	}
	if len(problems) > 0 {
		return fmt.Errorf("removed items keep their space (at most %d KiB should remain): %s",
			limit>>10, strings.Join(problems, ", "))
	}
	return nil
}

// isSpareFile reports whether a file's size is independent of the stored items: the ballast, a
// write-ahead log, or an uploaded spool file. writesAreAccepted fails if they keep a disk full.
func isSpareFile(name string) bool {
	return path.Base(name) == "ballast" || path.Ext(name) == ".log" || path.Ext(name) == ".done"
}

// writesAreAccepted checks that no node is full, and that all owners of some keys store a put.
func (r *run) writesAreAccepted(ctx context.Context) error {
	for _, i := range r.c.activeNodes() {
		if n := r.c.runningNode(i); n == nil || n.Store().SpaceStats().Full {
			return fmt.Errorf("%s is down or rejects writes", nodeName(i))
		}
	}
	for i := range r.plan.Partitions {
		key := client.NewKey(fmt.Sprint("probe", i), "")
		if _, err := r.load.db.Put(ctx, "default", key, nil, client.W(client.All), client.Strict()); err != nil {
			return fmt.Errorf("a put fails: %w", err)
		}
	}
	return nil
}

// checkLoad checks that the recovery has neither lost an item of the load nor brought one back.
func (r *run) checkLoad() {
	for _, it := range r.load.items {
		excuse := r.load.excuse(it)
		if r.coverage.Tally(loadChecker).Count(excuse, 1); excuse != history.NoExcuse {
			continue
		}
		verify := func(ctx context.Context) error { return r.load.verify(ctx, it) }
		if err := r.await(fmt.Sprintf("a correct read of %v", it), 0, verify); err != nil {
			r.addViolation("%v", err)
			return
		}
	}
}
