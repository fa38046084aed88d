package maintenance

import (
	"cmp"
	"context"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/history"
)

// A restore reads two cluster metadata objects: the first one written at or after the target time,
// and its predecessor. If none was written since the target time, it reads the last two.

// restoreTimesUsingMetadata returns the range of restore target times that need the cluster
// metadata object metadata[i]. metadata must be sorted by time.
func restoreTimesUsingMetadata(metadata []Object, i int) archive.Span {
	span := archive.Span{End: causal.MaxHLC}
	if i > 0 {
		span.From = metadata[i-1].End
	}
	if i+2 < len(metadata) {
		span.End = metadata[i+1].End
	}
	return span
}

// bucketLifetime is a range of restore times at which a bucket exists, according to the archived
// cluster metadata.
type bucketLifetime struct {
	history.Bucket
	times archive.Span
}

// archivingPeriod records whether backups were enabled during a range of restore target times.
type archivingPeriod struct {
	times    archive.Span
	enabled  bool
	logStart causal.HLC // the log has every write after this time
}

// timeline is the history of a cluster's buckets and archiving settings, built from its archived
// metadata.
type timeline struct {
	clusterName      string
	buckets          map[bucketKey]Bucket // each bucket's most recent metadata entry
	lifetimes        []bucketLifetime     // when each bucket existed; a bucket can have many entries
	archivingPeriods []archivingPeriod    // when backups were enabled or disabled
	accessCopyNames  []string             // object names of the snapshots of users and permissions
	damagedTimes     archive.Spans        // target times whose metadata is damaged
	coldTimes        archive.Spans        // target times whose metadata is in cold storage
	// restoreEnds has an entry for each bucket that was filled by a restore. See restoringUntil.
	restoreEnds map[history.Bucket]causal.HLC
}

// restoringUntil returns when the restore that filled bucket b ended. It returns 0 if there was no
// such restore, and causal.MaxHLC if the restore has not ended. Before that time, the archive has
// no usable contents for b.
func (t *timeline) restoringUntil(b history.Bucket) causal.HLC {
	if b.RestoreStartedAt == 0 {
		return 0
	}
	if at, ok := t.restoreEnds[b]; ok {
		return at
	}
	return causal.MaxHLC
}

// restoreEnd returns the end of the restore into b, given the first metadata that shows it as finished, and the
// time of that metadata.
func restoreEnd(b Bucket, d *Metadata, at causal.HLC) causal.HLC {
	// The restore's final full backups can be dated slightly after the metadata that records its end.
	end := boundaryMinus(at, -2*time.Second)
	if b.RestoreStartedAt < d.LogStart {
		// Backups were enabled later, as after a disaster recovery. The restore may have ended long before, so
		// the bucket needs a full backup like any other.
		return min(end, d.LogStart.Boundary())
	}
	return end
}

// isUserBucket reports whether b holds the data of clients.
func (t *timeline) isUserBucket(b history.Bucket) bool {
	return !t.buckets[bucketKey{b.ID, b.Created}].Internal
}

// buildTimeline reads the archived cluster metadata to learn when each bucket existed and when
// backups were enabled. It reads only the objects that restores to the wanted times would use.
func (s *inventory) buildTimeline(ctx context.Context, wanted archive.Spans) (*timeline, error) {
	var objects []Object
	var indexes []int
	for i, o := range s.metadata {
		if wanted.Overlaps(restoreTimesUsingMetadata(s.metadata, i)) {
			objects, indexes = append(objects, o), append(indexes, i)
		}
	}
	parsed, err := readHeaders(ctx, s, "reading cluster metadata", objects, func(o *archive.Object) (Metadata, error) {
		t, err := s.archive.opts.ParseMetadata(o.HeaderPayload)
		if err != nil {
			err = &archive.DamagedError{Name: o.Name, Err: err}
		}
		return t, err
	})
	if err != nil {
		return nil, err
	}
	out := &timeline{buckets: make(map[bucketKey]Bucket), restoreEnds: make(map[history.Bucket]causal.HLC)}
	var prev *Metadata
	for n, t := range parsed {
		if t == nil && s.isCold(objects[n]) {
			out.coldTimes = archive.Union(append(out.coldTimes, timesNeedingColdMetadata(s.metadata, indexes[n]))...)
		} else if t == nil {
			out.damagedTimes = archive.Union(append(out.damagedTimes, restoreTimesUsingMetadata(s.metadata, indexes[n]))...)
		} else {
			var following *Metadata
			if n+1 < len(parsed) {
				following = parsed[n+1]
			}
			out.add(s.metadata, indexes[n], t, prev, following)
		}
		prev = t
	}
	return out, nil
}

// latestPossibleDropTime returns an upper bound on when b was dropped. later is the entry with the
// same bucket name in a later version of the metadata. The result is causal.MaxHLC if that entry
// does not show a drop.
func latestPossibleDropTime(b, later Bucket) causal.HLC {
	switch {
	case later.ID == b.ID:
		return later.DroppedAt
	case later.CreatedAt > b.CreatedAt:
		return later.CreatedAt
	}
	return causal.MaxHLC
}

// add extends the timeline with d, the decoded contents of metadata[i]. prev and following are the
// previous and next versions of the metadata, and may be nil.
func (t *timeline) add(metadata []Object, i int, d, prev, following *Metadata) {
	t.clusterName, t.accessCopyNames = d.Cluster, append(t.accessCopyNames, d.AccessCopy)
	times := restoreTimesUsingMetadata(metadata, i)
	next := make(map[string]Bucket)
	if following != nil {
		for _, b := range following.Buckets {
			next[b.Name] = b
		}
	}
	for _, b := range d.Buckets {
		t.buckets[bucketKey{b.ID, b.CreatedAt}] = b
		lifetime := archive.Span{From: max(times.From, b.CreatedAt.Boundary()),
			End: min(times.End, roundDownToBoundary(b.DroppedAt))}
		// A restore to a time after metadata[i] also reads the next metadata object. If that object
		// shows that the bucket was dropped, end the lifetime at the drop, but not before the time
		// of metadata[i].
		if later, ok := next[b.Name]; ok {
			lifetime.End = min(lifetime.End,
				max(metadata[i].End, roundDownToBoundary(latestPossibleDropTime(b, later))))
		}
		bucket := history.Bucket{ID: b.ID, Created: b.CreatedAt}
		restored := max(lifetime.From,
			min(lifetime.End, roundDownToBoundary(cmp.Or(b.RestoreStartedAt, causal.MaxHLC))))
		if lifetime.From < restored {
			t.lifetimes = append(t.lifetimes, bucketLifetime{bucket, archive.Span{From: lifetime.From, End: restored}})
		}
		if bucket.RestoreStartedAt = b.RestoreStartedAt; restored < lifetime.End {
			t.lifetimes = append(t.lifetimes, bucketLifetime{bucket, archive.Span{From: restored, End: lifetime.End}})
		}
		if _, known := t.restoreEnds[bucket]; b.RestoreStartedAt > 0 && !b.Restoring && !known {
			t.restoreEnds[bucket] = restoreEnd(b, d, metadata[i].End)
		}
	}
	if i+1 < len(metadata) {
		times.End = metadata[i].End
	}
	if changed := d.ArchivingChangedAt.Boundary(); prev != nil && changed > times.From {
		changed = min(changed, times.End)
		t.archivingPeriods = append(t.archivingPeriods, archivingPeriod{archive.Span{From: times.From, End: changed},
			prev.ArchivingEnabled, prev.LogStart})
		times.From = changed
	}
	t.archivingPeriods = append(t.archivingPeriods, archivingPeriod{times, d.ArchivingEnabled, d.LogStart})
}

// roundDownToBoundary rounds h down to the last HLC timestamp of the previous second. It leaves
// causal.MaxHLC, which means "never", unchanged.
func roundDownToBoundary(h causal.HLC) causal.HLC {
	if h == causal.MaxHLC {
		return h
	}
	return h.Boundary()
}
