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
	"github.com/starling-db/starling/internal/backup"
	"github.com/starling-db/starling/internal/backup/archive"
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

// At the end of a run, each non-linearizable bucket is restored to a random second. The checkers
// validate the result against the history up to that time, as if it were the final read of a run
// that ended there.

// archiveKey is the file with the key of all simulated archives.
const archiveKey = "testdata/archive.key"

const (
	// archiveTimeout limits how long the archive may take to catch up after the last fault.
	// restoreTimeout limits a restore.
	archiveTimeout = 60 * time.Second
	restoreTimeout = 60 * time.Second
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

// enableArchive initializes the archive and turns archiving on.
func (r *run) enableArchive() error {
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
func (r *run) awaitArchive() (_ *pb.DescribeArchiveResponse, ok bool) {
	r.c.archive.SetFailureHook(nil)
	if len(r.in.survivingNodes()) == 1 { // no peer can upload on behalf of a disconnected node
		r.restoreArchiveLinks()
	}
	now := r.workloadEnd.UnixMilli()
	last, err := retryAdminCall(r, archiveTimeout,
		func(ctx context.Context, admin pb.ClusterClient) (*pb.DescribeArchiveResponse, error) {
			a, err := admin.DescribeArchive(ctx, &pb.DescribeArchiveRequest{})
			if err == nil && a.GetUntilMs() <= now {
				err = fmt.Errorf("archive is complete only up to %v: %v", time.UnixMilli(a.GetUntilMs()), a)
			}
			return a, err
		})
	if err != nil {
		r.addViolation("%v after the last fault the archive is behind: %v", archiveTimeout, err)
		return nil, false
	}
	r.restoreArchiveLinks() // each node reads the archive during a restore
	return last, true
}

// restoreAll waits for the archive to catch up, restores every bucket to a random second, and
// stores the result in r.restored.
func (r *run) restoreAll() {
	last, ok := r.awaitArchive()
	if !ok {
		return
	}
	now := r.workloadEnd.UnixMilli()
	restorable := r.verifyArchive()
	first := r.log.start.UnixMilli()/1000 + 1
	at := (first + r.plan.rng("restore").Int64N(now/1000-first)) * 1000
	r.trace.add(clientHost, "the archive has everything up to %v; restore %v", time.UnixMilli(last.GetUntilMs()),
		time.UnixMilli(at))
	boundary := archive.BoundaryBefore(time.UnixMilli(at))
	h := &history.Run{
		Buckets: r.result.History.Buckets, Ops: historyUpTo(mergeAttempts(r.log.Ops()), r.log.start, boundary),
		Crashes: r.in.crashes, DisksLost: r.in.disksLost,
		PurgedBefore: causal.NewHLC(at-causal.RetryWindow.Milliseconds(), 0), // lowered by checkRestored
	}
	h.OwnerChanges = r.ownerChanges(h)
	for _, b := range r.plan.Buckets {
		if b.Policy == history.Linear {
			continue // the tests of package node restore these
		}
		got, inexact, err := r.restoreBucket(b.Name, at)
		if b.Name == "default" && err != nil && strings.Contains(err.Error(), "before the first full backup") {
			r.trace.add(clientHost,
				"bucket %s is older than the archive, which has no full backup for that time", b.Name)
			continue
		}
		// If a node's backup spool overflowed, the restore may be rejected, but only if
		// verification reported this time as not restorable for this bucket.
		times, overflowed := restorable[b.Name]
		inOverflow := overflowed && !times.Contains(archive.Span{From: boundary - 1, End: boundary})
		if inOverflow && err != nil && strings.Contains(err.Error(), overflowMessage) {
			r.trace.add(clientHost, "bucket %s is not restorable at that time because a spool overflowed", b.Name)
			continue
		}
		if err != nil {
			r.addViolation("restore bucket %s at %v: %v", b.Name, time.UnixMilli(at), err)
			return
		}
		if inexact {
			r.trace.add(clientHost, "bucket %s is not exact at that time", b.Name)
			r.result.Stats.InexactRestores++
			return
		}
		for _, f := range r.result.History.Finals {
			if f.Key.Bucket != b.Name {
				continue
			}
			read := mapRestoredVersionsToWrites(f.Key, got)
			r.trace.add(clientHost, "restored %v: %v", f.Key, read)
			h.Finals = append(h.Finals, history.FinalState{Key: f.Key, Read: read})
		}
	}
	r.restored = h
}

// checkRestored runs the checkers on the buckets that restoreAll restored. A full backup lacks the
// tombstones that were purged before it was taken, so the nodes' disks must have been read first.
func (r *run) checkRestored() {
	h := r.restored
	if h == nil {
		return
	}
	h.PurgedBefore = min(h.PurgedBefore, r.result.History.PurgedBefore)
	for _, check := range []func(*history.Run) []history.Violation{phantom.Check, durable.Check, siblings.Check,
		lww.CheckFinalStates, deleted.Check} {
		for _, v := range check(h) {
			v.Checker = "restored: " + v.Checker
			r.trace.add(clientHost, "VIOLATION %v", v)
			r.result.Violations = append(r.result.Violations, v)
		}
	}
	r.result.Stats.CheckedRestores++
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
			_, id := backup.RestoredVersionID(dot, rangeKey, k.Bucket, causal.HLC(restored.GetCreatedHlc()))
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
	items map[history.Key][]*pb.Version
	// writeByDot maps the dot of each version in the archive to its write.
	writeByDot map[causal.Dot]history.WriteID
}

// restoreBucket restores a bucket and returns its contents. The boolean is true if the archive
// could not restore the exact time.
func (r *run) restoreBucket(bucket string, at int64) (out restoredBucket, inexact bool, err error) {
	req := &pb.RestoreBucketRequest{Bucket: bucket, AtMs: at, To: "restored-" + bucket, Apply: true}
	resp, err := retryAdminCall(r, restoreTimeout,
		func(ctx context.Context, admin pb.ClusterClient) (*pb.RestoreBucketResponse, error) {
			resp, err := admin.RestoreBucket(ctx, req)
			if err != nil && strings.Contains(err.Error(), "already exists and") {
				return &pb.RestoreBucketResponse{}, nil // an earlier attempt succeeded
			}
			return resp, err
		})
	if err != nil {
		return out, false, err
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
		return out, false, err
	}
	time.Sleep(2 * time.Second) // wait for gossip to propagate the bucket
	out.items = map[history.Key][]*pb.Version{}
	for _, f := range r.result.History.Finals {
		if f.Key.Bucket != bucket {
			continue
		}
		get := &pb.GetRequest{
			Bucket: req.GetTo(), Key: keyOf(f.Key),
			Options: &pb.ReadOptions{
				R: &pb.Consistency{Kind: &pb.Consistency_Level{Level: pb.Level_LEVEL_QUORUM}}, Mode: quorumMode(true),
			},
		}
		got, err := r.readFinal(r.in.survivingNodes()[0], get)
		if err != nil {
			return out, false, err
		}
		out.items[f.Key] = got.GetVersions()
	}
	out.writeByDot, err = archivedWrites(r.c.archive)
	return out, resp.GetExactMs() != 0, err
}
