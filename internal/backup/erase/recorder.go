// Package erase keeps the records with which backups honor an erasure: a Recorder writes them to the archive,
// and each node's Ledger has a copy of the recent ones. Package history applies the records to everything
// that it reads, and package admin runs the erasure itself. See docs/internals/backup.md.
package erase

import (
	"context"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/history"
	"github.com/starling-db/starling/internal/backup/maintenance"
	"github.com/starling-db/starling/internal/backup/store"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/peerpb"
)

// Recorder plans and writes the records of erasures. It is safe for concurrent use.
type Recorder struct {
	Metadata *metadata.Manager
	Now      func() time.Time
	Rand     io.Reader
	// HasArchive is false if this node has no archive configured.
	HasArchive  bool
	OpenArchive func(context.Context) (*store.Store, archive.Key, error)
	// LockDuration is how long this node locks the objects that it uploads.
	LockDuration time.Duration
	// IsArchived reports whether all writes up to a segment boundary are in the archive, and hastens that. It returns
	// false while a member uses another archive, which would lack the records.
	IsArchived func(causal.HLC) bool
}

// Plan says which backups an erasure reaches.
type Plan struct {
	// Covered describes the buckets whose backups get a record. Unreached describes the copies of the data
	// that the erasure leaves, and Retained the settings that keep its bytes beyond the retention period.
	Covered, Unreached, Retained []string

	targets []bucketRef
}

// bucketRef identifies a bucket in an archive. Bucket IDs repeat between clusters.
type bucketRef struct {
	folder string
	id     uint64
}

// sourceOf returns the bucket that a restore reads.
func sourceOf(r *peerpb.Restore) bucketRef {
	var cluster [16]byte
	copy(cluster[:], r.GetClusterId())
	return bucketRef{store.ClusterFolder(cluster), r.GetBucketId()}
}

// IsReadBy reports whether a restore reads backups that the plan covers.
func (p *Plan) IsReadBy(r *peerpb.Restore) bool { return slices.Contains(p.targets, sourceOf(r)) }

// Plan finds the backups that can hold the items of b. It writes nothing.
func (r *Recorder) Plan(ctx context.Context, b *metadata.Bucket) (*Plan, error) {
	snap, p := r.Metadata.Snapshot(), new(Plan)
	// A cluster that never had backups must not write to the archive. It may be a rehearsal of a recovery, whose
	// records would damage the backups of the real cluster.
	switch hadBackups := snap.Archiving.ChangedAt != 0; {
	case snap.Archiving.Enabled, hadBackups && r.HasArchive:
		if err := r.planBackups(ctx, p, snap, b); err != nil {
			return nil, err
		}
	case hadBackups, b.LastRestore() != nil:
		p.Unreached = append(p.Unreached, "all backups, because this cluster does not use an archive; "+
			"enable backups and erase again")
	}
	p.addCopies(store.ClusterFolder(snap.ClusterID), r.Metadata.Restores())
	if b.IsTable {
		p.Unreached = append(p.Unreached, "the records of the table's DynamoDB streams, which also omit these deletes")
	}
	p.Unreached = append(p.Unreached, "exports, copies in other clusters, and what the consumers of feeds have stored")
	return p, nil
}

// addCopies adds to p.Unreached the buckets that were restored from the covered backups, or from such a copy. folder
// is the folder of the cluster that made the restores.
func (p *Plan) addCopies(folder string, restores []metadata.RestoreRecord) {
	var dropped []string
	holders := slices.Clone(p.targets)
	for i := 0; i < len(holders); i++ {
		for _, r := range restores {
			ref := bucketRef{folder, r.ID}
			if sourceOf(r.Restore) != holders[i] || slices.Contains(holders, ref) {
				continue
			}
			holders = append(holders, ref)
			if r.Dropped {
				dropped = append(dropped, r.Name)
			} else {
				p.Unreached = append(p.Unreached, fmt.Sprintf("bucket %q, which is a restored copy; erase there too", r.Name))
			}
		}
	}
	if len(dropped) > 0 {
		p.Unreached = append(p.Unreached, fmt.Sprintf("the backups of the dropped copies %q; create each again and erase there", dropped))
	}
}

// planBackups adds the archive's part to p.
func (r *Recorder) planBackups(ctx context.Context, p *Plan, snap *metadata.Snapshot, b *metadata.Bucket) error {
	st, key, err := r.OpenArchive(ctx)
	if err != nil {
		return err
	}
	l := &lineage{
		store: st, key: key, now: r.Now(), snap: snap, bucket: b, plan: p,
		restores: r.Metadata.Restores(), folders: make(map[string]*catalog),
	}
	if err := l.trace(ctx); err != nil {
		return err
	}
	p.Unreached = append(p.Unreached, "earlier archives, and copies of this archive until the next starling backup copy")
	if r.LockDuration > 0 {
		p.Retained = append(p.Retained, fmt.Sprintf("object locks of %v, or longer with prune --lock", r.LockDuration))
	}
	a, err := maintenance.Open(ctx, maintenance.Options{Store: st, Key: key})
	if err != nil {
		return err
	}
	var folders []string
	for _, target := range p.targets {
		if slices.Contains(folders, target.folder) {
			continue
		}
		folders = append(folders, target.folder)
		rules, err := a.ListRules(ctx, target.folder)
		if err != nil {
			return err
		}
		for _, rule := range rules {
			p.Retained = append(p.Retained, describeRule(rule)+l.ofCluster(target.folder))
		}
	}
	for _, folder := range folders[1:] {
		p.Retained = append(p.Retained, fmt.Sprintf("the last backups of cluster %s, until you delete its folder", folder))
	}
	return nil
}

func describeRule(rule maintenance.NamedRule) string {
	if rule.Kind == archive.RetainPoint {
		return fmt.Sprintf("restore point %q at %s", rule.Name, archive.FormatBoundary(rule.At))
	}
	return fmt.Sprintf("%d %s restore points", rule.Count, rule.Name)
}

// Write archives a record for each bucket that the plan covers. It is idempotent.
func (r *Recorder) Write(ctx context.Context, p *Plan, s archive.Selection, cutoff causal.HLC) error {
	if len(p.targets) == 0 {
		return nil
	}
	// A node of release 0.8 would ignore the records, and return the erased items.
	if err := r.Metadata.RequireFeature(ctx, metadata.ErasureFeatureLevel); err != nil {
		return err
	}
	st, key, err := r.OpenArchive(ctx)
	if err != nil {
		return err
	}
	for _, target := range p.targets {
		name := key.ErasureName(key.NewErasure(target.id, s, cutoff))
		if err := history.WriteNote(ctx, st.Sub(target.folder), key, r.Rand, name, nil); err != nil {
			return err
		}
	}
	return nil
}
