package bulkcmd

import (
	"sync/atomic"
	"time"
)

const (
	// maxBatchRows is the largest batch that a server accepts.
	maxBatchRows = 1000
	// maxFastBatchLatency caps batchSizer.fastLatency. An import never increases its batch size
	// after a batch that took longer than this.
	maxFastBatchLatency = 250 * time.Millisecond
)

// batchSizer chooses the number of rows per batch. Large batches are cheaper per row, but they must
// not cause timeouts on a slow cluster or network. It is safe for concurrent use.
type batchSizer struct {
	minRows, maxRows int
	// fastLatency is the threshold for growth: if a batch is written within this time, later
	// batches may have more rows.
	fastLatency time.Duration
	// rowLimit is the current limit on the number of rows per batch.
	rowLimit atomic.Int64
}

// newBatchSizer returns a sizer whose initial batch size is rows. If fixed is set, the size never
// changes. timeout is the timeout of one batch.
func newBatchSizer(rows int, fixed bool, timeout time.Duration) *batchSizer {
	s := &batchSizer{minRows: rows, maxRows: maxBatchRows, fastLatency: min(maxFastBatchLatency, timeout/10)}
	if fixed {
		s.maxRows = rows
	}
	s.rowLimit.Store(int64(rows))
	return s
}

func (s *batchSizer) limit() int { return int(s.rowLimit.Load()) }

// record adjusts the batch size after a batch of n rows took the given time, including retries. If
// the batch was fast, the size grows to 2*n, up to maxRows. If it was very slow, the size drops
// back to minRows.
func (s *batchSizer) record(n int, took time.Duration) {
	switch {
	case took <= s.fastLatency:
		s.rowLimit.Store(int64(min(max(2*n, s.limit()), s.maxRows)))
	case took > 4*s.fastLatency:
		s.rowLimit.Store(int64(s.minRows))
	}
}
