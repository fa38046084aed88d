package transfer

import (
	"slices"
	"sync"
	"time"

	"github.com/starling-db/starling/internal/limit/budget"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

// Progress describes the current or most recent call to Stream.
type Progress struct {
	// PlannedRanges is the number of planned ranges, and CompletedRanges is the number of completed
	// ones.
	PlannedRanges, CompletedRanges int
	// Pages, Items and BytesSinceStartup count the data fetched since startup, and Errors counts the failed
	// attempts to read a range or mark it complete.
	Pages, Items, BytesSinceStartup, Errors uint64
	// LastError is the most recent error of the call to Stream.
	LastError string
	// ActiveSources lists the nodes currently being read.
	ActiveSources []ring.NodeID
	// StartTime is when the call to Stream started, and FetchedBytes is the number of bytes fetched
	// since then.
	StartTime    time.Time
	FetchedBytes uint64
	// BytesLeft estimates the remaining data as missing items times the average item size so far.
	// Ranges with no reported item count are assumed to be of average size. BytesLeft is 0 until
	// the first item arrives, and if this node lacks only recent writes.
	BytesLeft int64
	// MissingSpaceBytes is the additional disk space that the paused ranges need to resume, or 0.
	MissingSpaceBytes uint64
}

// progressStats accumulates Progress. It is safe for concurrent use.
type progressStats struct {
	mu            sync.Mutex
	progress      Progress
	activeSources map[ring.NodeID]bool // nodes currently being read
	// ranges holds the progress of each planned range.
	ranges map[storage.Transfer]*rangeProgress
}

// rangeProgress is the progress of one range.
type rangeProgress struct {
	totalItems, itemsRead int64
	// lacksData is true until a new owner has read its first source. The other sources then send
	// almost nothing, because their Merkle hashes match.
	lacksData bool
	complete  bool
}

// begin resets the progress for a new call to Stream. It keeps the totals since startup.
func (t *progressStats) begin(tasks []Task, now time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.progress.PlannedRanges, t.progress.CompletedRanges, t.progress.StartTime, t.progress.FetchedBytes =
		len(tasks), 0, now, 0
	// Errors of a previous call to Stream do not apply to this one.
	t.progress.LastError = ""
	t.activeSources, t.ranges = make(map[ring.NodeID]bool), make(map[storage.Transfer]*rangeProgress, len(tasks))
	for _, task := range tasks {
		t.ranges[task.Transfer] = new(rangeProgress)
	}
}

// expectData records that this node lacks the items of a task that was passed to begin.
func (t *progressStats) expectData(task Task) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.ranges[task.Transfer].lacksData = true
}

// setSourceActive records whether this node is currently streaming from node id.
func (t *progressStats) setSourceActive(id ring.NodeID, active bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if active {
		t.activeSources[id] = true
	} else {
		delete(t.activeSources, id)
	}
}

// recordPage counts a fetched page. size is the total size of its keys and states in bytes.
func (t *progressStats) recordPage(task Task, page *peerpb.PullRangeReply, size int64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.progress.Pages++
	t.progress.Items += uint64(len(page.GetItems()))
	t.progress.BytesSinceStartup += uint64(size)
	t.progress.FetchedBytes += uint64(size)
	if r := t.ranges[task.Transfer]; r != nil {
		r.totalItems = max(r.totalItems, int64(min(page.GetTotal(), 1<<48)))
		r.itemsRead += int64(len(page.GetItems()))
	}
}

// recordSourceDone records that the task's range was read to its end from one source node. Parts
// that were skipped because their Merkle hashes matched count as read.
func (t *progressStats) recordSourceDone(task Task) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if r := t.ranges[task.Transfer]; r != nil {
		r.lacksData = false
	}
}

func (t *progressStats) recordError(err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.progress.Errors++
	t.progress.LastError = err.Error()
}

// recordComplete counts range m as fully streamed.
func (t *progressStats) recordComplete(m storage.Transfer) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.progress.CompletedRanges++
	if r := t.ranges[m]; r != nil {
		r.lacksData = false
		r.complete = true
	}
}

// end records that Stream is returning, so no node is being read any longer.
func (t *progressStats) end() {
	t.mu.Lock()
	defer t.mu.Unlock()
	clear(t.activeSources)
	t.progress.MissingSpaceBytes = 0
}

func (t *progressStats) setMissingSpace(bytes uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.progress.MissingSpaceBytes = bytes
}

func (t *progressStats) missingSpace() uint64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.progress.MissingSpaceBytes
}

// isComplete reports whether the latest call to Stream has completed range m.
func (t *progressStats) isComplete(m storage.Transfer) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	r := t.ranges[m]
	return r != nil && r.complete
}

// Progress returns a snapshot of the streaming progress.
func (p *Streamer) Progress() Progress {
	t := &p.stats
	t.mu.Lock()
	defer t.mu.Unlock()
	out := t.progress
	for id := range t.activeSources {
		out.ActiveSources = append(out.ActiveSources, id)
	}
	slices.SortFunc(out.ActiveSources, ring.NodeID.Compare)
	out.BytesLeft = t.estimateBytesLeft()
	return out
}

// timeLeft estimates the remaining time, or returns 0 if it cannot. Without an estimate of the data, it
// assumes that the remaining ranges take as long as the completed ones.
func (p Progress) timeLeft(pace budget.Pace, now time.Time) time.Duration {
	switch {
	case !pace.IsMoving():
		return 0
	case p.BytesLeft > 0:
		return pace.TimeFor(uint64(p.BytesLeft))
	case p.CompletedRanges == 0:
		return 0
	}
	perRange := max(now.Sub(p.StartTime), 0) / time.Duration(p.CompletedRanges)
	return perRange * time.Duration(p.PlannedRanges-p.CompletedRanges)
}

// estimateBytesLeft computes Progress.BytesLeft. The caller must hold mu.
func (t *progressStats) estimateBytesLeft() int64 {
	if t.progress.Items == 0 {
		return 0
	}
	var knownItems, knownRanges, unknownRanges, items int64
	for _, r := range t.ranges {
		if r.totalItems > 0 {
			knownItems, knownRanges = knownItems+r.totalItems, knownRanges+1
		}
		switch {
		case !r.lacksData:
		case r.totalItems > 0:
			items += max(r.totalItems-r.itemsRead, 0)
		default:
			unknownRanges++
		}
	}
	if knownRanges > 0 {
		items += unknownRanges * (knownItems / knownRanges)
	}
	return items * int64(t.progress.BytesSinceStartup/t.progress.Items)
}
