package storage

import "sync"

// Pebble tells the kernel that it reads its files at random, and keeps its own readahead state for only
// five blob files per iterator. A scan alternates between up to MaxBlobReferenceDepth files, so it would
// wait for the disk once per block. The state here belongs to the file. It therefore covers any number of
// files, and outlives the iterator of one page.

const (
	// minSequentialReads is the number of adjacent reads that start readahead. Random reads rarely
	// produce so many.
	minSequentialReads = 4
	// maxReadaheadBytes is how far a scan reads ahead in each file.
	maxReadaheadBytes = 128 << 10
	// maxReadaheadGap lets a scan skip blocks that are cached or hold only obsolete values.
	maxReadaheadGap = 16 << 10
	// maxReadRuns is the number of concurrent scans of a file that are recognized.
	maxReadRuns = 8
	// scanLifetimeReads is the number of unrelated reads of a file that a scan's state survives.
	scanLifetimeReads = 64
)

// readahead recognizes scans among the reads of one file. It is safe for concurrent use.
type readahead struct {
	mu       sync.Mutex
	numReads int64
	runs     [maxReadRuns]readRun
}

// readRun is a series of reads at ascending offsets.
type readRun struct {
	start, end int64 // the range that the reads span
	numReads   int
	prefetched int64 // the end of the prefetched range
	// priority is readahead.numReads at the last read, plus scanLifetimeReads for a scan. A new run
	// replaces the one with the lowest priority.
	priority int64
}

func (r *readRun) isScan() bool { return r.numReads >= minSequentialReads }

// continuesAt reports whether a read at the given offset belongs to the run.
func (r *readRun) continuesAt(offset int64) bool {
	if r.isScan() {
		return r.end <= offset && offset <= r.end+maxReadaheadGap
	}
	return r.numReads > 0 && offset == r.end
}

// observe records a read, and returns the range to prefetch. The length is usually zero. A scan reads ahead
// by at most twice the range that it has covered, which bounds the waste of a short one.
func (ra *readahead) observe(offset, size int64) (from, length int64) {
	ra.mu.Lock()
	defer ra.mu.Unlock()
	ra.numReads++
	r := ra.runAt(offset)
	r.numReads++
	r.end = offset + size
	r.priority = ra.numReads
	if !r.isScan() {
		return 0, 0
	}
	r.priority += scanLifetimeReads
	window := min(2*(r.end-r.start), maxReadaheadBytes)
	// Prefetch before the previous range is used up, so that the disk works while the scan does. A
	// block that exceeds the window would need a read of its own anyway.
	if r.prefetched-r.end > window/4 || size > window {
		return 0, 0
	}
	from = max(r.prefetched, offset)
	r.prefetched = r.end + window
	return from, r.prefetched - from
}

// runAt returns the run that a read at the given offset continues, or starts a new one.
func (ra *readahead) runAt(offset int64) *readRun {
	victim := &ra.runs[0]
	for i := range ra.runs {
		r := &ra.runs[i]
		if r.continuesAt(offset) {
			return r
		}
		if r.priority < victim.priority {
			victim = r
		}
	}
	*victim = readRun{start: offset}
	return victim
}
