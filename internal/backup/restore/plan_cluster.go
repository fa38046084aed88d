package restore

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/history"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/internal/security/auth"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// ClusterPlan describes the restore of a whole cluster to one point in time.
type ClusterPlan struct {
	At causal.HLC // the time to which the cluster is restored
	// Cluster and ClusterID are the name and the hexadecimal ID of the source cluster.
	Cluster, ClusterID string
	// Buckets is sorted by name.
	Buckets []BucketPlan
	// Users holds the users and grants to restore, and is never nil. It omits grants on buckets
	// that are not in the Buckets field.
	Users *auth.Backup
	// Warnings describes each difference from the source cluster, one sentence each.
	Warnings []string
}

// BucketPlan is the part of a ClusterPlan that restores one bucket under its own name.
type BucketPlan struct {
	*Plan
	// AlreadyStarted is true if the same restore is running or has finished in this cluster.
	AlreadyStarted bool
}

// isDrillBucket reports whether name is that of a temporary bucket created by a restore drill.
func isDrillBucket(name string) bool {
	_, ok := archive.ParseDrillBucket(name)
	return ok
}

func (p *ClusterPlan) bucketPlans() (plans []*Plan) {
	for _, b := range p.Buckets {
		plans = append(plans, b.Plan)
	}
	return plans
}

// PlanCluster checks that the archive has all buckets, users and grants of a cluster at one time.
// It changes nothing.
func (pl *Planner) PlanCluster(ctx context.Context, req *pb.RestoreClusterRequest) (*ClusterPlan, error) {
	reader, err := pl.Reader(ctx)
	if err != nil {
		return nil, err
	}
	folder, guessed, err := reader.sourceFolder(ctx, req.GetCluster())
	if err != nil {
		return nil, err
	}
	localRestores := slices.DeleteFunc(pl.opts.Metadata.Restores(), func(r metadata.RestoreRecord) bool {
		return r.Dropped || r.Canceled()
	})
	atMs := clusterRestoreTime(localRestores, folder, req.GetAtMs())
	p, err := planWithHistory(ctx, reader, folder, atMs, func(h *history.History, _ string) (*ClusterPlan, error) {
		p := &ClusterPlan{ClusterID: folder, Users: new(auth.Backup)}
		versions, err := reader.planBuckets(ctx, h, p, atMs, req.GetAllowPartial())
		if err == nil {
			err = reader.refuseIfInexact(ctx, h, req, p)
		}
		if err == nil && !req.GetApply() {
			pl.estimateSizes(ctx, h, p.bucketPlans()...)
		}
		if err != nil || req.GetSkipUsers() {
			return p, err
		}
		var recorded []string
		for _, t := range versions {
			name, _ := t.UsersBackup()
			recorded = append(recorded, name)
		}
		copies, err := ListAccessCopies(ctx, h.Store(), reader.key, recorded...)
		if err != nil {
			return nil, err
		}
		if slices.ContainsFunc(versions, copies.hasUnarchivedChanges) {
			p.Warnings = append(p.Warnings,
				"the last changes to users and permissions were never archived, so revoked grants "+
					"and old passwords may be valid again, and new ones may be missing; "+
					"review them (starling user list)")
		}
		return p, p.addUsers(ctx, copies, versions[len(versions)-1].ArchivesUsers(), req.GetAllowPartial())
	})
	if err != nil {
		return nil, err
	}
	if allStarted := p.markStartedBuckets(localRestores); guessed && !allStarted {
		return nil, fmt.Errorf(
			"%s contains backups of this cluster (%s) and of cluster %s; specify one of them (--cluster): %w",
			reader.store.Location, reader.ownFolder(), folder, history.ErrNotRestorable)
	}
	return p, nil
}

// refuseIfInexact returns an error if the time of p is inexact for any bucket, and req does not accept that.
func (r *Reader) refuseIfInexact(ctx context.Context, h *history.History, req restoreRequest, p *ClusterPlan) error {
	if !slices.ContainsFunc(p.Buckets, func(b BucketPlan) bool { return mustRefuse(req, b.Plan) }) {
		return nil
	}
	e := exactnessOf(h, p.bucketPlans()...)
	next, err := e.nextExactTime(ctx, p.At)
	if err != nil {
		return err
	}
	return e.inexactTimeError(ctx, p.At, next, allowInexactRemedy, func(at causal.HLC) bool {
		other := &ClusterPlan{ClusterID: p.ClusterID, At: at}
		_, err := r.planBucketsAt(ctx, h, other, false)
		return err == nil && len(other.Buckets) > 0 &&
			!slices.ContainsFunc(other.Buckets, func(b BucketPlan) bool { return b.NextExactTime != 0 })
	})
}

// markStartedBuckets sets AlreadyStarted for each planned bucket that has a matching restore in
// localRestores. It reports whether all buckets have one.
func (p *ClusterPlan) markStartedBuckets(localRestores []metadata.RestoreRecord) (all bool) {
	for i, b := range p.Buckets {
		p.Buckets[i].AlreadyStarted = slices.ContainsFunc(localRestores, func(r metadata.RestoreRecord) bool {
			return r.Name == b.Bucket.GetName() && RestoreSatisfies(r.Restore, b.Restore)
		})
	}
	return !slices.ContainsFunc(p.Buckets, func(b BucketPlan) bool { return !b.AlreadyStarted })
}

// sourceFolder returns the archive folder of the cluster to restore. If the cluster argument is
// empty and the archive holds this cluster and exactly one other, it returns the other cluster's
// folder and sets guessed. That cluster's backups can be long obsolete, so the caller must not
// start a restore from a guessed folder. It may only confirm restores that have already started.
func (r *Reader) sourceFolder(ctx context.Context, cluster string) (folder string, guessed bool, err error) {
	if folder, err = r.FindFolder(ctx, cluster); err != nil || cluster != "" {
		return folder, false, err
	}
	folders, err := history.ListClusterFolders(ctx, r.store)
	others := slices.DeleteFunc(folders, func(f string) bool { return f == folder })
	switch {
	case err != nil || len(others) == 0:
		return folder, false, err
	case len(others) == 1:
		return others[0], true, nil
	}
	return "", false, fmt.Errorf(
		"%s contains backups of this cluster (%s) and of others (%s); specify one of them (--cluster): %w",
		r.store.Location, folder, strings.Join(others, ", "), history.ErrNotRestorable)
}

// clusterRestoreTime returns the restore time in Unix milliseconds, or 0 for the latest. If no time
// is requested, it reuses the time of the last whole-cluster restore from the same folder, if any.
// A repeated command then restores the remaining buckets to the same time, even if the latest
// restorable time has advanced.
func clusterRestoreTime(localRestores []metadata.RestoreRecord, folder string, requested int64) int64 {
	var last *peerpb.Restore
	for _, r := range localRestores {
		if r.Restore.GetWholeCluster() && fmt.Sprintf("%x", r.Restore.GetClusterId()) == folder &&
			r.Restore.GetBegunHlc() > last.GetBegunHlc() {
			last = r.Restore
		}
	}
	if requested != 0 || last == nil {
		return requested
	}
	return causal.HLC(last.GetAtHlc()).Next().Millis()
}

// RestoreSatisfies reports whether an earlier restore yields the same data as a planned one. A partial
// restore does not substitute for a complete one.
func RestoreSatisfies(earlier, planned *peerpb.Restore) bool {
	return bytes.Equal(earlier.GetClusterId(), planned.GetClusterId()) &&
		earlier.GetBucketId() == planned.GetBucketId() &&
		earlier.GetAtHlc() == planned.GetAtHlc() && bytes.Equal(earlier.GetPrefix(), planned.GetPrefix()) &&
		(!earlier.GetAllowPartial() || planned.GetAllowPartial())
}

// planBuckets sets p.At and p.Buckets, and returns the archived cluster metadata for p.At. If no
// time is requested (atMs is 0) and the archive lacks only the newest changes of some bucket, it
// picks an earlier restore time for all buckets.
func (r *Reader) planBuckets(
	ctx context.Context, h *history.History, p *ClusterPlan, atMs int64, partial bool,
) ([]*metadata.ArchivedDocument, error) {
	// Every cluster has the default bucket, so plan that bucket first to choose the restore time.
	first, err := r.planBucket(ctx, h, p.ClusterID, &pb.RestoreBucketRequest{
		Bucket: metadata.DefaultBucket, AtMs: atMs, AllowPartial: partial,
	})
	if err != nil {
		return nil, err
	}
	p.At, p.Cluster = first.At, first.Cluster
	var reason string // warning that explains why p.At is before the latest restorable time
	if atMs == 0 && p.At < h.Frontier && len(first.Warnings) > 0 {
		reason = first.Warnings[len(first.Warnings)-1]
	}
	for {
		versions, err := r.planBucketsAt(ctx, h, p, partial)
		incomplete, ok := errors.AsType[*history.IncompleteError](err)
		if !ok {
			if reason != "" {
				p.Warnings = append(p.Warnings, reason)
			}
			return versions, err
		}
		if p.At, ok = incomplete.LastCompleteTime(); !ok || atMs != 0 {
			return nil, fmt.Errorf(
				"%w; choose a time that starling backup verify lists as restorable, or add --allow-partial", err)
		}
		reason = fmt.Sprintf("restoring to %s instead, because %v", archive.FormatBoundary(p.At), incomplete)
	}
}

// planBucketsAt sets p.Buckets and p.Warnings for a restore to exactly p.At, and returns the
// archived cluster metadata for that time. Unlike planBuckets, it never picks an earlier time.
func (r *Reader) planBucketsAt(
	ctx context.Context, h *history.History, p *ClusterPlan, partial bool,
) ([]*metadata.ArchivedDocument, error) {
	versions, _, err := readMetadata(ctx, h, p.At, partial)
	if err != nil {
		return nil, err
	}
	var names []string
	names, p.Warnings = bucketsToRestore(versions, p.At)
	p.Buckets = make([]BucketPlan, len(names))
	for i, name := range names {
		req := &pb.RestoreBucketRequest{Bucket: name, AllowPartial: partial}
		if p.Buckets[i].Plan, err = r.planAt(ctx, h, p.ClusterID, req, p.At); err != nil {
			return nil, fmt.Errorf("bucket %q: %w", name, err)
		}
		p.Buckets[i].Restore.WholeCluster = true
	}
	return versions, nil
}

// bucketsToRestore returns the sorted names of the buckets that served clients at a time, and a
// warning for each other user bucket. versions lists the metadata of that time, newest first.
func bucketsToRestore(versions []*metadata.ArchivedDocument, at causal.HLC) (names, warnings []string) {
	all := bucketsAt(versions, at)
	restores := make(map[uint64][]metadata.RestoreRecord)
	for _, t := range versions {
		for _, r := range t.Restores() {
			restores[r.ID] = append(restores[r.ID], r)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(all)) {
		switch {
		case all[name].GetInternal():
			// Skip the internal bucket of transaction records. Restored items hold no transaction
			// locks, so nothing refers to those records.
		case name == metadata.TableLeaseBucket:
			// The lease belongs to a node of the source cluster, and this cluster may have its own.
		case metadata.IsStreamLogName(name):
			// A restored table has no stream.
		case isDrillBucket(name):
			warnings = append(warnings,
				fmt.Sprintf("bucket %s is skipped because it was a drill's temporary bucket", name))
		case wasRestoringAt(restores[all[name].GetId()], at):
			warnings = append(warnings,
				fmt.Sprintf("bucket %s is skipped because it was still being restored at %s",
					name, archive.FormatBoundary(at)))
		default:
			names = append(names, name)
		}
	}
	return names, warnings
}

// wasRestoringAt reports whether a restore into a bucket was running at the given time. records
// holds the bucket's restore records from several versions of the metadata. They can disagree: if
// an older release ran the restore, the recorded end time advances with each later change to the
// bucket. The earliest end time therefore counts.
func wasRestoringAt(records []metadata.RestoreRecord, at causal.HLC) bool {
	// Both variables hold the start time of a restore. begun identifies the latest restore that had
	// started by the given time, and ended identifies the latest one that had finished by then.
	var begun, ended uint64
	for _, r := range records {
		if start := r.Restore.GetBegunHlc(); causal.HLC(start) <= at {
			begun = max(begun, start)
			if r.EndedAt != 0 && r.EndedAt <= at {
				ended = max(ended, start)
			}
		}
	}
	return begun > ended
}

// addUsers adds the users and grants to a plan that already has its buckets. archived is true if
// the source cluster ran a release that archives users.
func (p *ClusterPlan) addUsers(ctx context.Context, copies *AccessCopies, archived, partial bool) error {
	users, warnings, err := copies.usersAt(ctx, p.At, partial)
	if err != nil {
		return err
	}
	ids := make(map[string]uint64)
	for _, b := range p.Buckets {
		ids[b.Bucket.GetName()] = b.Bucket.GetId()
	}
	users.FilterBucketGrants(func(name string, id uint64) bool { return ids[name] == id })
	revoked, err := copies.laterRevocationWarnings(ctx, users)
	if err != nil {
		return err
	}
	p.Users, p.Warnings = users, slices.Concat(p.Warnings, warnings, revoked)
	switch {
	case archived:
	case len(copies.Names) == 0:
		p.Warnings = append(p.Warnings,
			"the archive has no users or grants because an older release wrote it; create them again")
	default:
		p.Warnings = append(p.Warnings,
			"users and grants may be out of date because some nodes ran an older release at the restore time")
	}
	return nil
}
