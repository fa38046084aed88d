package bulkcmd

import (
	"sync/atomic"
	"time"
)

const (
	// maxBatchRows is the largest batch that a server accepts.
	maxBatchRows = 1000
	// fastBatchTime is the longest time in which a batch counts as fast. A short timeout lowers it.
	fastBatchTime = 250 * time.Millisecond
)

// batchSizer chooses the number of rows per batch. Large batches are cheaper per row, but they must
// not cause timeouts on a slow cluster or network. It is safe for concurrent use.
type batchSizer struct {
	minRows, maxRows int
	fastTime         time.Duration
	rows             atomic.Int64
}

// newBatchSizer returns a sizer that starts at rows, and stays there if fixed is set. timeout is the
// timeout of one batch.
func newBatchSizer(rows int, fixed bool, timeout time.Duration) *batchSizer {
	s := &batchSizer{minRows: rows, maxRows: maxBatchRows, fastTime: min(fastBatchTime, timeout/10)}
	if fixed {
		s.maxRows = rows
	}
	s.rows.Store(int64(rows))
	return s
}

func (s *batchSizer) limit() int { return int(s.rows.Load()) }

// record adjusts the size after a batch of n rows took the given time, including retries. A fast
// batch raises the size to twice its own, and a slow one resets it.
func (s *batchSizer) record(n int, took time.Duration) {
	switch {
	case took <= s.fastTime:
		s.rows.Store(int64(min(max(2*n, s.limit()), s.maxRows)))
	case took > 4*s.fastTime:
		s.rows.Store(int64(s.minRows))
	}
}
