package dynamodb

import (
	"sync/atomic"
)

const (
	wideReadItems        = 32
	maxWideReads         = 4
	maxWideReadItemBytes = 4 << 10
)

// wideReads lets a few BatchGetItem requests at a time read more items in parallel, which saves
// round trips. Their number is limited because the remaining items may turn out to be large.
type wideReads struct{ active atomic.Int32 }

// acquire returns how many items to read next, after numRead items of size bytes in total. The
// caller must call release after reading them.
func (w *wideReads) acquire(numRead, size int) (width int, release func()) {
	if numRead == 0 || size > numRead*maxWideReadItemBytes {
		return batchGetConcurrency, func() {}
	}
	if w.active.Add(1) > maxWideReads {
		w.active.Add(-1)
		return batchGetConcurrency, func() {}
	}
	return wideReadItems, func() { w.active.Add(-1) }
}
