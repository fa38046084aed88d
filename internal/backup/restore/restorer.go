package restore

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup/history"
	"github.com/starling-db/starling/internal/backup/store"
	"github.com/starling-db/starling/internal/base/retrylog"
	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

// All members restore a bucket in parallel (see restorer_shares.go). A restored item depends only on
// the archive and on the bucket's entry in the cluster metadata, so any node can restore it, any number
// of times. The owners then run anti-entropy, and one member opens the bucket to clients.

// Restorer performs this node's part of all running restores.
type Restorer struct {
	opts      *Options
	restores  *Tracker
	startedAt time.Time // when Run began
}

// NewRestorer returns an idle Restorer that records its progress in restores. The caller must run
// both Run and RunCatchUp.
func NewRestorer(o *Options, restores *Tracker) *Restorer {
	return &Restorer{opts: o, restores: restores}
}

const (
	restorePollInterval = time.Second
	// activeRestorePollInterval replaces restorePollInterval as the polling delay while any bucket is
	// being restored.
	activeRestorePollInterval = 100 * time.Millisecond
	// NumWriters is the number of concurrent writers in a restore.
	NumWriters = 2
	// maxMergeBytes and maxMergeItems limit the size of a write batch.
	maxMergeBytes, maxMergeItems = 4 << 20, 8192
	// idleBatchSizeFactor multiplies the batch limits while there is no client traffic. Large
	// batches are faster, but would delay client requests.
	idleBatchSizeFactor = 8
	// maxRestoreBackoff is the maximum delay before a failed phase of a restore is retried.
	maxRestoreBackoff = time.Minute
	// maxSpaceWait is how much longer a restore that did not fit waits for more free space.
	maxSpaceWait = 15 * time.Minute
)

// scratchDir returns the directory for the temporary files of a restore.
func (rs *Restorer) scratchDir() string {
	return rs.opts.FS.PathJoin(rs.opts.DataDir, "restore")
}

// Run advances the restores that the cluster metadata lists, until ctx is done.
func (rs *Restorer) Run(ctx context.Context) {
	rs.startedAt = rs.opts.Now()
	if err := rs.opts.FS.RemoveAll(rs.scratchDir()); err != nil {
		rs.opts.Log.Warn("failed to remove the temporary files of an interrupted restore", "error", err)
	}
	for pause := restorePollInterval; workers.Sleep(ctx, pause); {
		buckets := rs.opts.Metadata.Snapshot().RestoringBuckets()
		if pause = restorePollInterval; len(buckets) > 0 {
			pause = activeRestorePollInterval
		}
		rs.restores.reconcile(buckets)
		for _, b := range buckets {
			snap := rs.opts.Metadata.Snapshot() // reload, because restoring the previous bucket may have taken hours
			current, ok := snap.BucketByID(b.ID)
			if !ok || current.Restore == nil || bucketRestoreID(current) != bucketRestoreID(b) {
				continue
			}
			rs.attemptIfDue(ctx, snap, current)
		}
	}
}

// attemptIfDue runs the next phase of a restore and records the result, unless the restore is waiting
// after a failure.
func (rs *Restorer) attemptIfDue(ctx context.Context, snap *metadata.Snapshot, b *metadata.Bucket) {
	state := rs.restores.progress(b)
	if state.retryAt.After(rs.opts.Now()) || !rs.opts.Status.ClockConfirmed() {
		return
	}
	before := rs.opts.Store.Disk().MeasureSpace()
	if !b.Restore.GetCanceled() && state.waitsForSpace(before.FreeBytes, rs.opts.Now()) {
		return
	}
	err := rs.runNextPhase(ctx, snap, b)
	if errors.Is(err, errRestoreAborted) || errors.Is(err, metadata.ErrRestoreCanceling) {
		return
	}
	if err != nil && ctx.Err() == nil {
		retrylog.Warn(rs.opts.Log, "bucket restore failed; will retry", "bucket", b.Name, "error", err)
	}
	var awaited uint64
	if errors.Is(err, storage.ErrDiskFull) {
		awaited = min(before.FreeBytes, rs.opts.Store.Disk().MeasureSpace().FreeBytes) + before.ReserveBytes/8
	}
	rs.restores.updateProgress(b, func(r *restoreState) {
		r.recordResult(err, rs.opts.Now())
		r.awaitedFreeBytes = awaited
	})
}

// runNextPhase runs the next phase of a bucket's restore, if it is ready. The phases are: write
// this node's items, verify and back up the replicas, and open the bucket to clients. It does
// nothing during a rebalance, which changes owners.
func (rs *Restorer) runNextPhase(ctx context.Context, snap *metadata.Snapshot, b *metadata.Bucket) error {
	if snap.Epoch.Joint() {
		return nil
	}
	// One member finishes a cancellation by dropping the bucket, in case the node that started the
	// cancellation has failed.
	if b.Restore.GetCanceled() {
		if !rs.opts.Members.IsFirstLiveMember() {
			return nil
		}
		return rs.opts.Metadata.Catalog().DropIfRestoring(ctx, b)
	}
	rs.restores.updateInEpoch(b, snap.Epoch.Number, func(*restoreState) {})
	if !rs.restores.progress(b).restored { // a new epoch may have given this node further partitions
		if err := rs.opts.Restored.set(snap, b, false); err != nil {
			return err
		}
	}
	if err := rs.distributeShare(ctx, snap, b); err != nil {
		return err
	}
	state := rs.restores.progress(b)
	if state.epoch != snap.Epoch.Number {
		return errRestoreAborted
	}
	if !state.restored {
		return rs.collectShares(ctx, snap, b)
	}
	isRestored := func(r *peerpb.RestoreReport) bool { return r.Epoch != nil && r.GetEpoch() == snap.Epoch.Number }
	switch {
	case !rs.phaseComplete(snap, b, isRestored):
	case !state.verifiedAndBackedUp:
		if err := rs.verifyAndBackUp(ctx, snap, b); err != nil {
			return err
		}
		rs.restores.updateInEpoch(b, snap.Epoch.Number, func(r *restoreState) { r.verifiedAndBackedUp = true })
	case rs.opts.Members.IsFirstLiveMember() &&
		rs.phaseComplete(snap, b, func(r *peerpb.RestoreReport) bool { return isRestored(r) && r.GetCompared() }):
		if err := checkWriteQuorum(snap, b, rs.finishedMembers(snap, b, isRestored), rs.opts.Members.Name); err != nil {
			return err
		}
		if err := rs.opts.Metadata.Catalog().FinishRestore(ctx, b, rs.missingParts(b)...); err != nil {
			return err
		}
		rs.opts.Log.Info("bucket restore finished", "bucket", b.Name)
	}
	return nil
}

// verifyAndBackUp runs anti-entropy on a restored bucket and then writes its full backup. The
// backup is needed because the archived log lacks the restored items: their timestamps are older
// than the log segments that were open when they were written.
func (rs *Restorer) verifyAndBackUp(ctx context.Context, snap *metadata.Snapshot, b *metadata.Bucket) error {
	for _, m := range snap.Members() {
		if m.ID.Compare(rs.opts.Self) <= 0 || !rs.opts.Members.Responsive(m.ID) {
			continue
		}
		if err := rs.opts.Sessions.RepairBucket(ctx, m.ID, b.ID); err != nil {
			return fmt.Errorf("anti-entropy with node %s failed: %w", rs.opts.Members.Name(m.ID), err)
		}
	}
	return rs.opts.BackUpBucket(ctx, snap, b)
}

// phaseComplete reports whether the whole cluster has finished a phase of the restore of b. This
// node must already have finished it. A peer has finished if done returns true for its report. All
// live members, and a majority of each partition's owners, must have finished. A member that has
// been dead for FailureGracePeriod is not waited for; it catches up when it returns.
func (rs *Restorer) phaseComplete(
	snap *metadata.Snapshot, b *metadata.Bucket, done func(*peerpb.RestoreReport) bool,
) bool {
	finished := rs.finishedMembers(snap, b, done)
	for _, m := range snap.Members() {
		if !finished[m.ID] && rs.mayBeAlive(m.ID) {
			return false
		}
	}
	for p := range snap.Epoch.Partitions() {
		if owners := snap.Epoch.Owners(p, b.ReplicationGroup); 2*countOwners(owners, finished) <= len(owners) {
			return false
		}
	}
	return true
}

// finishedMembers returns this node and the peers for whose report on b done returns true.
func (rs *Restorer) finishedMembers(
	snap *metadata.Snapshot, b *metadata.Bucket, done func(*peerpb.RestoreReport) bool,
) map[ring.NodeID]bool {
	finished := map[ring.NodeID]bool{rs.opts.Self: true}
	for _, m := range snap.Members() {
		if report := rs.peerReport(m.ID, b); report != nil && done(report) {
			finished[m.ID] = true
		}
	}
	return finished
}

// checkWriteQuorum returns an error if b existed before its restore, and the finished members are no
// write quorum. A member that is cut off does not know of the restore, and still serves the empty bucket.
// It cannot serve a bucket that the restore created.
func checkWriteQuorum(
	snap *metadata.Snapshot, b *metadata.Bucket, finished map[ring.NodeID]bool, nameOf func(ring.NodeID) string,
) error {
	if b.CreatedAt == b.RestoreStartedAt() {
		return nil
	}
	quorums := ring.Quorums{N: b.ReplicationGroup, R: b.R, W: b.W}
	for p := range snap.Epoch.Partitions() {
		if snap.Epoch.HoldsWriteQuorum(p, quorums, func(id ring.NodeID) bool { return finished[id] }) {
			continue
		}
		var awaited []string
		for _, id := range snap.Epoch.Owners(p, b.ReplicationGroup) {
			if !finished[id] {
				awaited = append(awaited, nameOf(id))
			}
		}
		return fmt.Errorf("a restore into an existing bucket must reach the bucket's W, so it is waiting for %s; "+
			"to finish now, lower W (starling bucket alter) or restore to a new name", strings.Join(awaited, ", "))
	}
	return nil
}

// restorePass describes one read of the archive.
type restorePass struct {
	readers []ring.NodeID  // identify the shares to read
	local   bool           // whether this node stores the items that it owns
	streams []*shareStream // the other owners that get their items
}

// restore reads shares of a bucket and delivers their items. It checks the archive again, because
// objects can be lost after the restore was planned. Unless the restore allows partial data, it
// delivers nothing until it has read everything that the shares need.
func (rs *Restorer) restore(ctx context.Context, snap *metadata.Snapshot, b *metadata.Bucket, pass restorePass) error {
	hasRecipient := pass.local || len(pass.streams) > 0
	if len(pass.readers) == 0 || !hasRecipient {
		return nil
	}
	for _, s := range pass.streams {
		defer s.wait()
	}
	st, key, err := rs.opts.OpenArchive(ctx)
	if err != nil {
		return err
	}
	source := st.Sub(store.ClusterFolder([16]byte(b.Restore.GetClusterId())))
	cut, err := history.RetryWithHiddenObjects(ctx, source, func(s *store.Store) (*history.ConsistentCut, error) {
		h, err := history.ReadLatest(ctx, s, key, rs.opts.Clock.WallTime())
		if err != nil {
			return nil, err
		}
		return planSourceCut(ctx, h, b.Restore, b.Policy == causal.Linear)
	})
	if err != nil {
		return err
	}
	archived := Snapshot{Cut: cut, Policy: b.Policy, IsTable: b.IsTable, Prefix: b.Restore.GetPrefix()}
	items, err := archived.SortItems(ctx, rs.sortOptions(snap, b, pass))
	if err != nil {
		return err
	}
	if err := errors.Join(rs.deliverSorted(ctx, snap, b, pass, items), items.Close()); err != nil {
		return err
	}
	for _, damaged := range items.Cut.DamageErrors() {
		rs.opts.Log.Warn("the restore found a damaged archive object", "bucket", b.Name, "error", damaged)
	}
	rs.finishPass(ctx, snap, b, pass, slices.Concat(items.Notices, items.MissingParts))
	if len(items.Notices) > 0 {
		rs.opts.Log.Warn(LaterStateNotice, "bucket", b.Name)
	}
	if len(items.MissingParts) > 0 {
		rs.opts.Log.Warn("the bucket was restored from an incomplete archive", "bucket", b.Name, "missing", items.MissingParts)
	}
	return nil
}

// finishPass records on each recipient that it has the shares. The recipients also record the missing
// parts of the archive, so that those are reported even if this node fails.
func (rs *Restorer) finishPass(
	ctx context.Context, snap *metadata.Snapshot, b *metadata.Bucket, pass restorePass, missing []string,
) {
	var finishing sync.WaitGroup
	for _, s := range pass.streams {
		finishing.Go(func() { s.finish(ctx, missing) })
	}
	finishing.Wait()
	if pass.local {
		rs.restores.updateInEpoch(b, snap.Epoch.Number, func(r *restoreState) { r.addShares(missing, pass.readers...) })
	}
}

// sortOptions selects the items that a pass needs, and sorts them by their tokens in the new bucket.
func (rs *Restorer) sortOptions(snap *metadata.Snapshot, b *metadata.Bucket, pass restorePass) SortOptions {
	needed := rs.neededPartitions(snap, b, pass)
	return SortOptions{
		FS: rs.opts.Store.Disk().ScratchFS(), Dir: rs.scratchDir(),
		Leaves: leavesOfShares(snap.Epoch, b.ReplicationGroup, pass.readers),
		Select: func(k *storage.Key) (bool, error) {
			token := ring.TokenOf(b.ID, k.Partition)
			k.Token = uint64(token)
			return needed[snap.Epoch.PartitionOf(token)], rs.checkRunning(snap, b)
		},
	}
}

// neededPartitions reports for each partition of b whether a recipient of the pass owns it.
func (rs *Restorer) neededPartitions(snap *metadata.Snapshot, b *metadata.Bucket, pass restorePass) []bool {
	recipients := map[ring.NodeID]bool{rs.opts.Self: pass.local}
	for _, s := range pass.streams {
		recipients[s.owner] = true
	}
	needed := make([]bool, snap.Epoch.Partitions())
	for p := range needed {
		owners := snap.Epoch.Owners(p, b.ReplicationGroup)
		needed[p] = slices.ContainsFunc(owners, func(id ring.NodeID) bool { return recipients[id] })
	}
	return needed
}

// deliverSorted passes each item to its owners.
func (rs *Restorer) deliverSorted(
	ctx context.Context, snap *metadata.Snapshot, b *metadata.Bucket, pass restorePass, items *SortedItems,
) error {
	w := rs.newBucketWriter(ctx, snap, b)
	w.bulk = len(pass.readers) == len(snap.Members())
	return w.close(items.ForEach(w.ctx, func(key []byte, s causal.State) error {
		if err := rs.checkRunning(snap, b); err != nil {
			return err
		}
		s = restoredState(s, key, items.Cut.At(), b)
		k, err := storage.DecodeRangeKey(b.ID, key)
		if err != nil {
			return err
		}
		owners := snap.Epoch.Owners(snap.Epoch.PartitionOf(ring.Token(k.Token)), b.ReplicationGroup)
		for _, stream := range pass.streams {
			if slices.Contains(owners, stream.owner) {
				stream.add(ctx, key, s)
			}
		}
		if pass.local && slices.Contains(owners, rs.opts.Self) {
			return w.add(k, s)
		}
		return nil
	}))
}

// errRestoreAborted means that the bucket is no longer being restored, or the ring has changed.
var errRestoreAborted = errors.New("the restore was canceled, or the ring has changed")

// checkRunning returns errRestoreAborted unless b is still being restored in the epoch of snap.
func (rs *Restorer) checkRunning(snap *metadata.Snapshot, b *metadata.Bucket) error {
	if _, ok := runningRestore(rs.opts.Metadata.Snapshot(), bucketRestoreID(b), snap.Epoch.Number); !ok {
		return errRestoreAborted
	}
	return nil
}

// runningRestore returns the destination of a restore, if snap shows it running in the given epoch.
func runningRestore(snap *metadata.Snapshot, id restoreID, epoch uint64) (*metadata.Bucket, bool) {
	b, ok := snap.BucketByID(id.bucket)
	if !ok || b.Restore == nil || b.Restore.GetCanceled() || bucketRestoreID(b) != id {
		return nil, false
	}
	return b, snap.Epoch.Number == epoch && !snap.Epoch.Joint()
}

// restoredState rewrites the versions of s, which were visible at the restore time, for the
// new bucket. They get the restore's start time as their timestamp, keep their remaining TTL, and
// lose their causal history, which refers to the old bucket. The result is the same on all nodes.
func restoredState(s causal.State, key []byte, at causal.HLC, b *metadata.Bucket) causal.State {
	begun := causal.HLC(b.Restore.GetBegunHlc())
	var out []causal.Version
	for i := range s.Versions {
		v := &s.Versions[i]
		next := causal.Version{Tombstone: v.Tombstone, Value: v.Value}
		next.Dot, next.RequestID = RestoredVersionID(v.Dot, key, b.ID, begun)
		next.Paxos = restoredPaxosMeta(v.Paxos, next.Dot)
		if b.Policy == causal.Counter {
			// In a counter bucket, ExpiresAt is not a TTL. It marks a delete, which cancels
			// increments in the siblings, so copy it unchanged.
			next.ExpiresAt = v.ExpiresAt
		} else if v.ExpiresAt != 0 {
			next.ExpiresAt = causal.MaxHLC
			if v.ExpiresAt != causal.MaxHLC {
				next.ExpiresAt = causal.NewHLC(begun.Millis()+v.ExpiresAt.Millis()-at.Millis(), 0)
			}
		}
		out = append(out, next)
	}
	if b.Policy == causal.AddWins {
		// In an add-wins bucket, the order of the dots decides which value is visible. The new dots
		// are hashes, so reassign them to preserve the versions' order.
		reassignDotsInOrder(out)
	}
	slices.SortFunc(out, func(a, b causal.Version) int { return a.Dot.Compare(b.Dot) })
	return causal.State{Versions: out}
}

// reassignDotsInOrder redistributes the versions' dots so that the first version gets the lowest
// dot, the second version the next, and so on. All other fields stay in place. Sorting the versions
// by dot afterwards therefore keeps their current order.
func reassignDotsInOrder(versions []causal.Version) {
	dots := make([]causal.Dot, len(versions))
	for i := range versions {
		dots[i] = versions[i].Dot
	}
	slices.SortFunc(dots, causal.Dot.Compare)
	for i := range versions {
		versions[i].Dot = dots[i]
	}
}

// restoredPaxosMeta returns the Paxos state of a restored version, which starts over with a fresh
// ballot. It returns nil unless the bucket is linearizable. Keeping the old fencing token is safe,
// because later leases get higher tokens. The new state does not list the requests that were
// applied before the restore. It marks their outcomes as forgotten, so that a retry is not applied
// twice.
func restoredPaxosMeta(old *causal.PaxosMeta, dot causal.Dot) *causal.PaxosMeta {
	if old == nil {
		return nil
	}
	return &causal.PaxosMeta{
		Ballot: causal.Ballot{Number: uint64(dot.HLC), Actor: uint64(dot.Actor)}, FencingToken: old.FencingToken,
		NewestEvictedMillis: dot.HLC.Millis(),
	}
}

// RestoredVersionID derives the dot and request ID of a restored version from its old dot, its
// encoded key within the new bucket, that bucket's ID, and the restore's start time. It is
// deterministic.
func RestoredVersionID(old causal.Dot, key []byte, bucket uint64, begun causal.HLC) (causal.Dot, causal.RequestID) {
	hash := sha256.New()
	// Writing to a hash never fails.
	_ = binary.Write(hash, binary.BigEndian, []uint64{bucket, uint64(old.Actor), uint64(old.HLC)})
	hash.Write(key)
	sum := hash.Sum(nil)
	// NewRequestID cannot fail here, because the hash supplies enough bytes.
	id, _ := causal.NewRequestID(begun.Millis(), bytes.NewReader(sum[8:]))
	return causal.Dot{Actor: causal.Actor(binary.BigEndian.Uint64(sum) | 1), HLC: begun}, id
}
