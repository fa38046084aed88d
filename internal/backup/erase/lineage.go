package erase

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/history"
	"github.com/starling-db/starling/internal/backup/store"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/peerpb"
)

// lineage finds the buckets whose backups hold the past of a live bucket: the dropped buckets that had its name,
// the sources of restores into any of them, and so on.
type lineage struct {
	store  *store.Store // the root of the archive
	key    archive.Key
	now    time.Time
	snap   *metadata.Snapshot
	bucket *metadata.Bucket
	plan   *Plan
	// restores holds this cluster's restores, which the archived metadata may not have yet.
	restores []metadata.RestoreRecord
	folders  map[string]*catalog
	seen     []bucketRef
}

// catalog holds what all versions of a cluster's archived metadata say about its buckets, by ID.
type catalog struct {
	buckets  map[uint64]metadata.ArchivedBucket
	restores map[uint64][]*peerpb.Restore
}

func (l *lineage) ownFolder() string { return store.ClusterFolder(l.snap.ClusterID) }

// ofCluster returns the words that follow the name of something in another cluster.
func (l *lineage) ofCluster(folder string) string {
	if folder == l.ownFolder() {
		return ""
	}
	return " of cluster " + folder
}

// trace adds the bucket and its ancestors to the plan.
func (l *lineage) trace(ctx context.Context) error {
	b := l.bucket
	own := bucketRef{l.ownFolder(), b.ID}
	l.seen, l.plan.targets, l.plan.Covered = []bucketRef{own}, []bucketRef{own}, []string{fmt.Sprintf("bucket %q", b.Name)}
	if b.Generation == 1 && b.LastRestore() == nil {
		return nil
	}
	if r := b.LastRestore(); r != nil { // the archived metadata may not have it yet
		if err := l.add(ctx, sourceOf(r), true); err != nil {
			return err
		}
	}
	return l.addParents(ctx, own, b.Name, true)
}

// addParents adds the sources of the restores into a bucket. If the bucket has the erased bucket's name, it also
// adds the earlier buckets with that name, which history and restore reach by the name.
//
// isAncestor is false for such an earlier bucket. Its name may have been reused for unrelated data, so a source with
// another name is only reported: its items never were in the erased bucket, and a record cannot be taken back.
func (l *lineage) addParents(ctx context.Context, ref bucketRef, name string, isAncestor bool) error {
	c, err := l.catalog(ctx, ref.folder)
	if err != nil {
		return err
	}
	for _, r := range c.restores[ref.id] {
		if err := l.add(ctx, sourceOf(r), isAncestor); err != nil {
			return err
		}
	}
	for _, id := range slices.Sorted(maps.Keys(c.buckets)) {
		if other := c.buckets[id]; name == l.bucket.Name && other.Name == name {
			if err := l.add(ctx, bucketRef{ref.folder, id}, false); err != nil {
				return err
			}
		}
	}
	return nil
}

// add adds a bucket and its ancestors to the plan.
func (l *lineage) add(ctx context.Context, ref bucketRef, isAncestor bool) error {
	if slices.Contains(l.seen, ref) {
		return nil
	}
	c, err := l.catalog(ctx, ref.folder)
	if err != nil {
		return err
	}
	b, isArchived := c.buckets[ref.id]
	if !isArchived { // its backups have been pruned or deleted, or are in another archive
		return nil
	}
	if !isAncestor && b.Name != l.bucket.Name {
		l.plan.Unreached = append(l.plan.Unreached,
			fmt.Sprintf("bucket %q%s, from which an earlier bucket with this name was restored", b.Name, l.ofCluster(ref.folder)))
		return nil
	}
	l.seen = append(l.seen, ref)
	// A record would hide items that the bucket still has, and so a restore of that bucket would lose live data.
	if inUse, err := l.mayBeInUse(ctx, ref, b); err != nil || inUse {
		advice := "and still in use; erase there too"
		if ref.folder != l.ownFolder() {
			advice = "and may still be in use; erase there too, or delete that cluster's folder if it is gone"
		}
		l.plan.Unreached = append(l.plan.Unreached,
			fmt.Sprintf("bucket %q%s, which is the source of a restore %s", b.Name, l.ofCluster(ref.folder), advice))
		return err
	}
	l.plan.targets = append(l.plan.targets, ref)
	l.plan.Covered = append(l.plan.Covered, fmt.Sprintf("former bucket %q%s, created at %s",
		b.Name, l.ofCluster(ref.folder), b.CreatedAt.Time().Format(time.RFC3339)))
	return l.addParents(ctx, ref, b.Name, isAncestor)
}

// mayBeInUse reports whether a bucket may still exist in a running cluster. It fails if that cannot be known yet.
//
// No period of silence proves that another cluster is lost, because it may be down or unable to upload. It counts as
// lost only if an operator has replaced it in a disaster recovery, and it has archived nothing since.
func (l *lineage) mayBeInUse(ctx context.Context, ref bucketRef, b metadata.ArchivedBucket) (bool, error) {
	if ref.folder == l.ownFolder() {
		_, exists := l.snap.BucketByID(ref.id)
		return exists, nil
	}
	if b.DroppedAt != causal.MaxHLC {
		return false, nil
	}
	recoveredAt := l.recoveryTime(ref.folder)
	if recoveredAt == 0 {
		return true, nil
	}
	h, err := history.ReadLatest(ctx, l.store.Sub(ref.folder), l.key, l.now)
	if err != nil || h.End() > recoveredAt {
		return true, err
	}
	if wait := h.End().Time().Add(2 * archive.IdleUploadInterval).Sub(l.now); wait > 0 {
		// An idle cluster looks like a lost one until its next upload, and a record cannot be taken back.
		return true, fmt.Errorf("cannot tell yet whether cluster %s, the source of a restore, is still running; try again in %v",
			ref.folder, wait.Truncate(time.Second)+time.Second)
	}
	return false, nil
}

// recoveryTime returns when this cluster, or one that the trace has passed, last began to restore the whole cluster
// with the given folder. It returns 0 if none has.
func (l *lineage) recoveryTime(folder string) (at causal.HLC) {
	include := func(r *peerpb.Restore) {
		if r.GetWholeCluster() && sourceOf(r).folder == folder {
			at = max(at, causal.HLC(r.GetBegunHlc()))
		}
	}
	for _, r := range l.restores {
		include(r.Restore)
	}
	for _, c := range l.folders {
		for _, restores := range c.restores {
			for _, r := range restores {
				include(r)
			}
		}
	}
	return at
}

// catalog reads all archived metadata of a cluster, once.
func (l *lineage) catalog(ctx context.Context, folder string) (*catalog, error) {
	if c := l.folders[folder]; c != nil {
		return c, nil
	}
	c := &catalog{buckets: make(map[uint64]metadata.ArchivedBucket), restores: make(map[uint64][]*peerpb.Restore)}
	s := l.store.Sub(folder)
	for entry, err := range s.List(ctx, archive.MetadataPrefix, "") {
		if err != nil {
			return nil, err
		}
		if _, ok := archive.ParseMetadataName(entry.Name); !ok {
			continue
		}
		o, err := history.Open(ctx, s, l.key, entry.Name)
		if errors.Is(err, store.ErrNotFound) {
			continue // pruned after the listing
		}
		if errors.As(err, new(*archive.DamagedError)) {
			l.plan.Unreached = append(l.plan.Unreached, fmt.Sprintf("any former bucket that only an unreadable object lists (%v)", err))
			continue
		}
		if err != nil {
			return nil, err
		}
		document, err := metadata.DecodeArchivedDocument(o.HeaderPayload)
		if err != nil {
			return nil, err
		}
		c.add(document)
	}
	l.folders[folder] = c
	return c, nil
}

func (c *catalog) add(document *metadata.ArchivedDocument) {
	for _, b := range document.Buckets() {
		b.DroppedAt = min(b.DroppedAt, cmp.Or(c.buckets[b.ID].DroppedAt, causal.MaxHLC))
		c.buckets[b.ID] = b
	}
	for _, r := range document.Restores() {
		isSame := func(other *peerpb.Restore) bool { return other.GetBegunHlc() == r.Restore.GetBegunHlc() }
		if !slices.ContainsFunc(c.restores[r.ID], isSame) {
			c.restores[r.ID] = append(c.restores[r.ID], r.Restore)
		}
	}
}
