package sim

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/restore"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
	"github.com/starling-db/starling/test/check/deleted"
	"github.com/starling-db/starling/test/check/durable"
	"github.com/starling-db/starling/test/check/lww"
	"github.com/starling-db/starling/test/check/phantom"
	"github.com/starling-db/starling/test/check/siblings"
	"github.com/starling-db/starling/test/fake/memarchive"
	"github.com/starling-db/starling/test/history"
)

// At the end of a run, each non-linearizable bucket is restored to a random second, or to the next one
// that the archive has exactly. The checkers validate the result against the history up to that time, as if it were the final read of a run
// that ended there.

// archiveKey is the file with the key of all simulated archives.
const archiveKey = "testdata/archive.key"

const (
	// archiveTimeout limits how long the archive may take to catch up after the last fault.
	// restoreTimeout limits a restore.
	archiveTimeout = 60 * time.Second
	restoreTimeout = 60 * time.Second
	// idleUploadInterval is how long the nodes of an idle cluster wait before they advance the archive.
	idleUploadInterval = time.Minute
)

// retryAdminCall calls f on the nodes round-robin until it succeeds or the timeout expires.
func retryAdminCall[Resp any](
	r *run, within time.Duration, f func(ctx context.Context, admin pb.ClusterClient) (Resp, error),
) (resp Resp, err error) {
	nodes := r.in.survivingNodes()
	for at, deadline := 0, time.Now().Add(within); ; at++ {
		ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
		resp, err = f(ctx, r.c.admin(nodes[at%len(nodes)]))
		cancel()
		if err == nil || time.Now().After(deadline) {
			return resp, err
		}
		time.Sleep(500 * time.Millisecond)
	}
}

func (r *run) initArchive() error {
	key := archive.Key{7}
	object, _, err := key.NewMarker(newSeededReader(r.plan.rng("archive")))
	if err != nil {
		return err
	}
	b, err := io.ReadAll(object)
	if err != nil {
		return err
	}
	r.c.archive.MutateObject(archive.MarkerName, func([]byte) []byte { return b })
	return nil
}

// enableArchive initializes the archive and turns archiving on.
func (r *run) enableArchive() error {
	if err := r.initArchive(); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(context.Background(), startTimeout)
	defer cancel()
	if _, err := r.c.admin(0).SetArchiving(ctx, &pb.SetArchivingRequest{On: true}); err != nil {
		return fmt.Errorf("begin the archive: %w", err)
	}
	return nil
}

// scheduleArchiveOutage makes uploads fail, or lose their responses, for a period in half of the runs.
func (r *run) scheduleArchiveOutage() {
	rng := r.plan.rng("archive fails")
	if rng.IntN(2) == 0 {
		return
	}
	var mu sync.Mutex
	from := time.Duration(rng.Int64N(int64(r.plan.Duration)))
	length := pick(rng, 3*time.Second, 10*time.Second, time.Minute)
	r.trace.add(clientHost, "the archive fails from %v on, for %v", from, length)
	start := time.Now()
	r.c.archive.SetFailureHook(func(operation, name string) error {
		mu.Lock()
		defer mu.Unlock()
		if at := time.Since(start); operation != "create" || at < from || at > from+length {
			return nil
		}
		return fmt.Errorf("create %s: %w", name,
			pick(rng, memarchive.ErrResponseLost, errors.New("out of order"), errors.New("out of order")))
	})
}

// awaitArchive ends the faults of the archive, and waits until it covers the whole workload.
func (r *run) awaitArchive() (ok bool) {
	r.c.archive.SetFailureHook(nil)
	if len(r.in.survivingNodes()) == 1 { // no peer can upload on behalf of a disconnected node
		r.restoreArchiveLinks()
	}
	ok = r.awaitArchived(r.workloadEnd, archiveTimeout)
	r.restoreArchiveLinks() // each node reads the archive during a restore
	return ok
}

// awaitArchived waits until the archive is complete beyond the given time, and verifies it.
func (r *run) awaitArchived(at time.Time, timeout time.Duration) (ok bool) {
	if r.archivedUntil.After(at) {
		return true
	}
	last, err := retryAdminCall(r, timeout,
		func(ctx context.Context, admin pb.ClusterClient) (*pb.DescribeArchiveResponse, error) {
			a, err := admin.DescribeArchive(ctx, &pb.DescribeArchiveRequest{})
			if err == nil && a.GetUntilMs() <= at.UnixMilli() {
				err = fmt.Errorf("archive is complete only up to %v: %v", time.UnixMilli(a.GetUntilMs()), a)
			}
			return a, err
		})
	if err != nil {
		r.addViolation("%v after the last fault the archive is behind: %v", timeout, err)
		return false
	}
	r.archivedUntil = time.UnixMilli(last.GetUntilMs())
	r.trace.add(clientHost, "the archive has everything up to %v", r.archivedUntil)
	r.restorable = r.verifyArchive()
	return true
}

// noExactTime excuses a restore or an undo for which nextExactSecond has found no time.
const noExactTime history.Excuse = "no exact time"

// nextExactSecond returns the first second, from the given one on, to which all the buckets can be restored
// exactly. It looks up to archiveTimeout ahead, because faults delay full backups.
func (r *run) nextExactSecond(buckets []string, at time.Time) (_ time.Time, ok bool) {
	limit := time.Now().Add(archiveTimeout)
	for !at.After(limit) && r.awaitArchived(at, time.Until(at)+idleUploadInterval+archiveTimeout) {
		next, ok := r.planRestores(buckets, at)
		if !ok {
			break
		}
		if next.Equal(at) {
			return at, true
		}
		at = next
	}
	return at, false
}

// planRestores returns at if all the buckets can be restored to that time exactly, and otherwise the next
// second to try.
func (r *run) planRestores(buckets []string, at time.Time) (next time.Time, ok bool) {
	for _, bucket := range buckets {
		next, err := r.planRestore(bucket, at)
		if err != nil {
			r.addViolation("plan the restore of bucket %s at %v: %v", bucket, at, err)
		}
		if err != nil || next.After(at) {
			return next, err == nil
		}
	}
	return at, true
}

func (r *run) planRestore(bucket string, at time.Time) (time.Time, error) {
	// If a node's backup spool overflowed, a restore may be rejected, but only at the times that
	// verification has reported. One that is accepted must be correct.
	boundary := archive.BoundaryBefore(at)
	times, overflowed := r.restorable[bucket]
	inOverflow := overflowed && !times.Contains(archive.Span{From: boundary - 1, End: boundary})
	req := &pb.RestoreBucketRequest{Bucket: bucket, AtMs: at.UnixMilli(), To: "planned-" + bucket, AllowInexact: true}
	return retryAdminCall(r, restoreTimeout, func(ctx context.Context, admin pb.ClusterClient) (time.Time, error) {
		plan, err := admin.RestoreBucket(ctx, req)
		switch {
		case err != nil && bucket == "default" && strings.Contains(err.Error(), "before the first full backup"):
			return at.Add(time.Second), nil // only this bucket is older than the archive
		case err != nil && inOverflow && strings.Contains(err.Error(), overflowMessage):
			return at.Add(time.Second), nil
		case overflowed && isProvisional(plan): // it may lack writes below the default W, which the checkers require
			return at.Add(time.Second), nil
		case plan.GetExactMs() != 0:
			return time.UnixMilli(max(plan.GetExactMs(), at.UnixMilli()+1) + 999).Truncate(time.Second), nil
		}
		return at, err
	})
}

// restoreAll waits for the archive to catch up, and restores each bucket into r.restored.
func (r *run) restoreAll() {
	if !r.awaitArchive() {
		return
	}
	r.checkExactTimes()
	chosen := r.chooseRestoreTime()
	for _, b := range r.plan.Buckets {
		if b.Policy == history.Linear {
			continue // the tests of package node restore these
		}
		at, ok := r.nextExactSecond([]string{b.Name}, chosen)
		if !ok {
			r.trace.add(clientHost, "bucket %s has no exact time since %v", b.Name, chosen)
			r.coverage.Excuse(restoreChecker, noExactTime, 1)
			continue
		}
		r.trace.add(clientHost, "restore bucket %s to %v, the first exact time since %v", b.Name, at, chosen)
		restored, err := r.restoreBucket(b.Name, at)
		if err != nil {
			r.addViolation("restore bucket %s at %v: %v", b.Name, at, err)
			return
		}
		r.restored = append(r.restored, restored)
		if at.After(chosen) {
			r.coverage.Reach(pathRestoreMoved, 1)
		}
	}
}

// checkRestored runs the checkers on the buckets that restoreAll restored. A full backup lacks the
// tombstones that were purged before it was taken, so the nodes' disks must have been read first.
func (r *run) checkRestored() {
	for _, b := range r.restored {
		h := r.restoredHistory(b)
		for _, check := range []func(*history.Run) []history.Violation{
			phantom.Check, durable.Check, siblings.Check, lww.CheckFinalStates, deleted.Check,
		} {
			for _, v := range check(h) {
				v.Checker = restoredPrefix + v.Checker
				r.report(v)
			}
		}
		r.coverage.Add(restoredPrefix, h.Coverage)
		r.coverage.Judge(restoreChecker, 1)
		r.reachIfPartitioned(pathRestoreCutOff, b.at)
		if b.at.Before(r.workloadEnd) {
			r.coverage.Reach(pathRestoreMidRun, 1)
		}
	}
}

// restoredHistory returns the history of a bucket up to its restore time, with the restored items as the
// final states.
func (r *run) restoredHistory(b restoredBucket) *history.Run {
	ops := slices.DeleteFunc(mergeAttempts(r.log.Ops()), func(op history.Op) bool { return op.Key.Bucket != b.source })
	h := &history.Run{
		Buckets: r.result.History.Buckets, Ops: historyUpTo(ops, r.log.start, archive.BoundaryBefore(b.at)),
		Crashes: r.in.crashes, DisksLost: r.in.disksLost,
		PurgedBefore: min(r.result.History.PurgedBefore, causal.NewHLC(b.at.Add(-causal.RetryWindow).UnixMilli(), 0)),
	}
	h.OwnerChanges = r.ownerChanges(h)
	h.Coverage = new(history.Coverage)
	for _, key := range r.keysOf(b.source) {
		read := mapRestoredVersionsToWrites(key, b)
		r.trace.add(clientHost, "restored %v: %v", key, read)
		h.Finals = append(h.Finals, history.FinalState{Key: key, Read: read})
	}
	return h
}

// keysOf returns the keys of a bucket that were read or written.
func (r *run) keysOf(bucket string) []history.Key {
	return slices.DeleteFunc(r.keys(), func(k history.Key) bool { return k.Bucket != bucket })
}

// historyUpTo returns the writes of a history as of time at. Writes that began later, allowing for
// clock skew, are omitted and must not be restored. A write that began earlier but has a later
// timestamp gets an unknown outcome, because a coordinator recreates a version that replicas reject
// as late.
func historyUpTo(ops []history.Op, start time.Time, at causal.HLC) (out []history.Op) {
	kept := map[history.WriteID]bool{}
	for _, op := range ops {
		switch {
		case op.Kind == history.Read:
			continue
		case op.Outcome != history.Done:
		case op.Dot.HLC > at && op.Attempts == 1 && start.Add(op.Start).After(at.Time().Add(3*time.Second)):
			continue
		case op.Dot.HLC > at || op.Dot == (causal.Dot{}):
			op.Outcome, op.Dot = history.Unknown, causal.Dot{}
		}
		kept[op.Write] = true
		out = append(out, op)
	}
	for i := range out { // a retried write may have seen later writes
		out[i].ContextWrites = slices.DeleteFunc(slices.Clone(out[i].ContextWrites), func(id history.WriteID) bool {
			return !kept[id]
		})
	}
	return out
}

// mapRestoredVersionsToWrites maps the versions of a restored item to the original writes. A restore derives new
// request IDs from the original dots. The archive supplies those dots, because the client of a
// retried or unanswered write may never have learned them.
func mapRestoredVersionsToWrites(key history.Key, restored restoredBucket) (out []history.Version) {
	k := storage.Key{Bucket: restored.GetId(), Partition: []byte(key.Partition), Sort: []byte(key.Sort)}
	k.Token = uint64(ring.TokenOf(k.Bucket, k.Partition))
	rangeKey := storage.AppendRangeKey(nil, k)
	for _, v := range restored.items[key] {
		found := history.Version{Write: "unknown", Value: string(v.GetValue()), Tombstone: v.GetTombstone()}
		for dot, write := range restored.writeByDot {
			_, id := restore.RestoredVersionID(dot, rangeKey, k.Bucket, causal.HLC(restored.GetCreatedHlc()))
			if bytes.Equal(id[:], v.GetRequestId()) {
				found.Write, found.Dot = write, dot
				break
			}
		}
		out = append(out, found)
	}
	slices.SortFunc(out, func(a, b history.Version) int { return a.Dot.Compare(b.Dot) })
	return out
}

// restoredBucket is a restored bucket and its items.
type restoredBucket struct {
	*pb.Bucket
	source string    // the name of the original bucket
	at     time.Time // the restore time
	items  map[history.Key][]*pb.Version
	// writeByDot maps the dot of each version in the archive to its write.
	writeByDot map[causal.Dot]history.WriteID
}

// restoreBucket restores a bucket to a time that nextExactSecond has returned, and returns its contents.
func (r *run) restoreBucket(bucket string, at time.Time) (out restoredBucket, err error) {
	out.source, out.at = bucket, at
	req := &pb.RestoreBucketRequest{Bucket: bucket, AtMs: at.UnixMilli(), To: "restored-" + bucket, Apply: true}
	resp, err := retryAdminCall(r, restoreTimeout,
		func(ctx context.Context, admin pb.ClusterClient) (*pb.RestoreBucketResponse, error) {
			resp, err := admin.RestoreBucket(ctx, req)
			if err != nil && strings.Contains(err.Error(), "already exists and") {
				return &pb.RestoreBucketResponse{}, nil // an earlier attempt succeeded
			}
			return resp, err
		})
	if err != nil {
		return out, err
	}
	_, err = retryAdminCall(r, restoreTimeout,
		func(ctx context.Context, admin pb.ClusterClient) (*pb.DescribeArchiveResponse, error) {
			list, err := admin.ListBuckets(ctx, &pb.ListBucketsRequest{})
			for _, b := range list.GetBuckets() {
				if b.GetName() == req.GetTo() && !b.GetRestoring() {
					out.Bucket = b
					return nil, nil
				}
			}
			if err == nil {
				a, _ := admin.DescribeArchive(ctx, &pb.DescribeArchiveRequest{})
				err = fmt.Errorf("restore has not finished: %v", a.GetRestores())
			}
			return nil, err
		})
	if err != nil {
		return out, err
	}
	time.Sleep(2 * time.Second) // wait for gossip to propagate the bucket
	if out.items, err = r.readItems(req.GetTo(), r.keysOf(bucket)); err != nil {
		return out, err
	}
	if resp.GetExactMs() != 0 {
		return out, errors.New("the time was exact in a dry run, but no longer is")
	}
	if err := r.comparePastReads(out); err != nil {
		return out, err
	}
	out.writeByDot, err = archivedWrites(r.c.archive)
	return out, err
}

// readItems reads the items with the given partition and sort keys from a strict quorum.
func (r *run) readItems(bucket string, keys []history.Key) (map[history.Key][]*pb.Version, error) {
	items := map[history.Key][]*pb.Version{}
	for _, key := range keys {
		got, err := r.readFinal(r.in.survivingNodes()[0], &pb.GetRequest{
			Bucket: bucket, Key: keyOf(key), Options: &pb.ReadOptions{R: quorum(), Mode: quorumMode(true)},
		})
		if err != nil {
			return nil, err
		}
		items[key] = got.GetVersions()
	}
	return items, nil
}
