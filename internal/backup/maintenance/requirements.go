package maintenance

import (
	"cmp"
	"slices"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/history"
)

// requiredObjects lists the full backups and the periods of the log that pruning must keep, so that
// every retained time stays restorable.
type requiredObjects struct {
	fullBackups []bool        // element i is true if inventory.fullBackups[i] must be kept
	logSpans    archive.Spans // time ranges whose log must be kept
}

// findRequiredObjects returns the full backups and log ranges needed to restore the given buckets to
// the given times.
func (s *inventory) findRequiredObjects(
	headers []*archive.FullBackupHeader, lifetimes []bucketLifetime, times archive.Spans,
) *requiredObjects {
	usesByBucket := make(map[history.Bucket][]restoreStartingPoint)
	n := &requiredObjects{fullBackups: make([]bool, len(s.fullBackups))}
	log := slices.Clone(times)
	for i, span := range log {
		if span.End != causal.MaxHLC { // the following minute shows which linearizable writes were rejected
			log[i].End = history.LookaheadEnd(span.End)
		}
	}
	var coldTimes []archive.Span
	complete := s.withoutProvisional(headers)
	for _, l := range lifetimes {
		bucketSpans := times.Intersect(archive.Spans{l.times})
		if len(bucketSpans) == 0 {
			continue
		}
		b := l.Bucket
		if usesByBucket[b] == nil {
			usesByBucket[b] = findRestoreStartingPoints(s.fullBackups, headers, b)
			if !slices.Equal(complete, headers) {
				// Only a complete backup replaces an older one, because a provisional one can lack writes.
				usesByBucket[b] = append(usesByBucket[b], findRestoreStartingPoints(s.fullBackups, complete, b)...)
			}
		}
		for _, u := range usesByBucket[b] {
			cold := bucketSpans.Intersect(s.timesPreferringColdBackup(b, u))
			coldTimes = append(coldTimes, cold...)
			for _, span := range bucketSpans.Intersect(archive.Spans{u.targetTimes}).Subtract(cold) {
				if u.backupIndex >= 0 {
					n.fullBackups[u.backupIndex] = true
				}
				log = append(log, archive.Span{From: u.replayFrom, End: span.End})
			}
		}
	}
	n.logSpans = archive.Union(log...)
	s.requireAllUsable(n, archive.Union(coldTimes...))
	return n
}

// withoutProvisional returns a copy of headers in which those of provisional backups are nil.
//
// A provisional backup can lack writes that an older backup and the log still hold, so it must never be the
// reason to prune them.
func (s *inventory) withoutProvisional(headers []*archive.FullBackupHeader) []*archive.FullBackupHeader {
	headers = slices.Clone(headers)
	for i, o := range s.fullBackups {
		if o.Provisional {
			headers[i] = nil
		}
	}
	return headers
}

// proofLogs returns the log objects that can prove the given times exact; see history.ProofLogs.
func (s *inventory) proofLogs(times archive.Spans) map[archive.Name]causal.HLC {
	names := make([]archive.Name, 0, len(s.logs)+len(s.alreadyMergedLogs))
	for _, objects := range [][]Object{s.logs, s.alreadyMergedLogs} {
		for _, o := range objects {
			names = append(names, o.Name)
		}
	}
	return history.ProofLogs(names, times)
}

// newestFullBackups reports, for each full backup, whether it is the newest backup of at least one
// token range. headers must be sorted newest first. Pruning never deletes these backups, even if no
// known bucket needs them.
func newestFullBackups(headers []*archive.FullBackupHeader) []bool {
	out := make([]bool, len(headers))
	var covered [archive.NumLeaves]bool
	for i, header := range headers {
		if header == nil {
			out[i] = slices.Contains(covered[:], false) // it may hold any range
			continue
		}
		for _, r := range header.Ranges {
			for leaf := int(r.FirstLeaf); leaf <= int(r.LastLeaf); leaf++ {
				out[i] = out[i] || !covered[leaf]
				covered[leaf] = true
			}
		}
	}
	return out
}

// neededLogs reports, for each log object, whether it must be kept to cover the given time ranges.
// An object is needed if it overlaps a range. For each node, the last object before a range and the
// first one after it are also needed. A restore uses their sequence numbers to verify that no
// object is missing in between, and their names to learn which processes (runs of the node)
// existed.
func neededLogs(logs []Object, times archive.Spans) []bool {
	out := make([]bool, len(logs))
	for first := 0; first < len(logs); {
		end := first + 1
		for end < len(logs) && logs[end].Node == logs[first].Node {
			end++
		}
		for _, span := range times {
			markNeededLogs(logs[first:end], span, out[first:end])
		}
		first = end
	}
	return out
}

// markNeededLogs sets out[i] if logs[i] overlaps the span, or is the nearest object on either side
// of it. All of the objects belong to one node. If its log ends before the span, nothing is marked.
//
// If the node joined after the span, its first log object is still needed. A retained log object of
// another node may list this node as a member, so a restore looks for this node's log. The first
// object shows that the log started later and is not missing.
func markNeededLogs(logs []Object, span archive.Span, out []bool) {
	before, _ := slices.BinarySearchFunc(logs, span.From, func(o Object, h causal.HLC) int {
		return cmp.Or(cmp.Compare(o.End, h), -1)
	}) // index of the first object that ends after span.From
	after := len(logs)
	for i := before; i < len(logs); i++ {
		if logs[i].From < span.End {
			out[i] = true
		} else {
			after = min(after, i)
		}
	}
	if before > 0 && before < len(logs) {
		out[before-1] = true
	}
	if after < len(logs) {
		out[after] = true
	}
}
