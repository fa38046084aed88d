package transfer

import (
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/base/backoff"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

// job tracks the streaming of one range. Only the goroutine that runs Stream accesses it.
type job struct {
	Task
	// sourcesRead is the set of nodes (sources) from which the whole range has been read.
	sourcesRead map[ring.NodeID]bool
	// settledBySource holds the settled times of the sources that this process has read.
	settledBySource map[ring.NodeID]causal.HLC
	running         bool // a source is being read, or the range is about to be marked complete
	done            bool // the range is durably marked complete
	// retryAt is the earliest time for the next attempt, and numFailures counts consecutive local
	// failures.
	retryAt     time.Time
	numFailures int
	// sourceRetryTimes maps sources that cannot serve this range to the time of their next attempt.
	sourceRetryTimes map[ring.NodeID]time.Time
	sourcesTried     []ring.NodeID // the sources from which a read has begun
	// numExtraSources is the number of sources to read beyond NumRequiredSources. It grows if the
	// sources read so far had outdated low watermarks; see requireAnotherSource.
	numExtraSources int
	// numOptionalSourcesDown counts the unread sources that the job does not wait for, because they were
	// declared dead and are down (see Task.OptionalSources). updateOptionalSourcesDown refreshes it.
	numOptionalSourcesDown int
	// marker is the record that completes the range. It is set when the job is queued for that.
	marker storage.CompletedTransfer
	// awaitedBytes is the disk space for which the job is suspended, or 0. rejectedAt is when the store
	// last rejected one of its pages.
	awaitedBytes int64
	rejectedAt   time.Time
	probing      bool // the job may run once although it is suspended
}

// updateOptionalSourcesDown recounts the Task.OptionalSources (nodes declared dead) that are down and
// have not been read.
func (j *job) updateOptionalSourcesDown(isUp func(ring.NodeID) bool) {
	j.numOptionalSourcesDown = 0
	for _, id := range j.OptionalSources {
		if !j.sourcesRead[id] && !isUp(id) {
			j.numOptionalSourcesDown++
		}
	}
}

// completionMarker returns the record that completes the range, or false if more sources must be read. If selfUsable
// is true, the local replica counts as a source.
func (j *job) completionMarker(selfUsable bool, isUp func(ring.NodeID) bool) (storage.CompletedTransfer, bool) {
	if j.updateOptionalSourcesDown(isUp); j.hasEnoughSources(selfUsable) {
		return storage.CompletedTransfer{Transfer: j.Transfer, NumSources: j.NumRequiredSources}, true
	}
	// Every source that can serve is read, because it may have the only copy of a write below the default W.
	var silent []ring.NodeID
	for _, id := range j.Sources {
		switch _, hasRefused := j.sourceRetryTimes[id]; {
		case j.sourcesRead[id]:
		case isUp(id) && !hasRefused:
			return storage.CompletedTransfer{}, false
		default:
			silent = append(silent, id)
		}
	}
	marker := storage.CompletedTransfer{Transfer: j.Transfer, NumSources: len(j.sourcesRead), CoversDatacenters: true}
	if selfUsable {
		marker.NumSources++
	}
	return marker, marker.NumSources < j.NumRequiredSources && j.mayOmit != nil && j.mayOmit(silent, selfUsable)
}

// hasEnoughSources reports whether the range was read from enough source nodes to be complete. If
// selfUsable is true, the local replica counts as one of them.
func (j *job) hasEnoughSources(selfUsable bool) bool {
	have := len(j.sourcesRead)
	if selfUsable {
		have++
	}
	need := min(j.NumRequiredSources, j.numAvailableSources())
	return have >= need && (have >= need+j.numExtraSources || !j.hasUnreadSource())
}

// settled returns the time up to which the local replica's ballots are settled, now that it has the data of its sources.
func (j *job) settled() (settled causal.HLC) {
	for source := range j.sourcesRead {
		settled = max(settled, j.settledBySource[source])
	}
	return settled
}

// numAvailableSources counts the job's sources, including this node if it is one. It excludes
// sources that were declared lost, and unread optional sources that are down.
func (j *job) numAvailableSources() int {
	if j.SelfIsSource {
		return len(j.Sources) - j.numOptionalSourcesDown + 1
	}
	return len(j.Sources) - j.numOptionalSourcesDown
}

// wouldHaveEnoughSources reports whether the job would have enough sources after reading the given
// number of additional ones.
func (j *job) wouldHaveEnoughSources(extra int) bool {
	if j.SelfIsSource {
		extra++
	}
	return len(j.sourcesRead)+extra >= j.NumRequiredSources+j.numExtraSources
}

// hasUnreadSource reports whether an available source has not been read yet.
func (j *job) hasUnreadSource() bool {
	return len(j.sourcesRead) < len(j.Sources)-j.numOptionalSourcesDown
}

// sourceBackoff holds a source's backoff deadline and its number of consecutive failures.
type sourceBackoff struct {
	until       time.Time
	numFailures int
}

// maxReadsPerSource is the number of ranges read concurrently from one source, so that fetching one
// page overlaps with merging and syncing another. Only maxConcurrentReads limits a distant source.
const maxReadsPerSource = 3

// pickNextRead returns the first job that can run, and the node (source) to read its range from. A
// source qualifies if it is up, has not been read for this job, is not backing off and has fewer
// than maxReadsPerSource reads in flight. Sources that are giving up the range have priority (see
// Task.NumLeavingSources): if one is busy, no other source is picked in its place.
//
// If no job can run, j is nil and wait is the time until the next backoff expires. wait is zero if
// nothing is backing off.
func pickNextRead(
	jobs []*job, activeReads map[ring.NodeID]int, backoffs map[ring.NodeID]sourceBackoff,
	isUp, isDistant func(ring.NodeID) bool, now time.Time,
) (j *job, source ring.NodeID, wait time.Duration) {
	wakeAt := func(t time.Time) {
		if d := t.Sub(now); d > 0 && (wait == 0 || d < wait) {
			wait = d
		}
	}
	for _, j := range jobs {
		if j.done || j.running || j.awaitedBytes > 0 && !j.probing {
			continue
		}
		if j.retryAt.After(now) {
			wakeAt(j.retryAt)
			continue
		}
		numBusyLeaving := 0 // sources that give up the range but are busy with other ranges
		for i, id := range j.Sources {
			switch {
			case j.sourcesRead[id]:
			case activeReads[id] >= maxReadsPerSource && !isDistant(id):
				if i < j.NumLeavingSources && isUp(id) {
					numBusyLeaving++
				}
			case backoffs[id].until.After(now):
				wakeAt(backoffs[id].until)
			case j.sourceRetryTimes[id].After(now):
				wakeAt(j.sourceRetryTimes[id])
			case isUp(id) && (i < j.NumLeavingSources || numBusyLeaving == 0 ||
				!j.wouldHaveEnoughSources(numBusyLeaving)):
				return j, id, 0
			}
		}
	}
	return nil, ring.NodeID{}, wait
}

// retryBackoff applies after a job or a source fails.
var retryBackoff = backoff.Policy{Min: minBackoff, Max: maxBackoff}
