package workers

import "runtime"

// itemsPerYield is the number of items that take about 100 µs to read, decode or merge.
const itemsPerYield = 64

// YieldPeriodically lets other goroutines run during a loop over a page of items. i counts the
// iterations from 0. The caller must not hold a lock that other requests need.
//
// A write enters the Go scheduler's global run queue several times on each node: when a message arrives,
// when it yields to fill a batch, and after an fsync. A busy processor serves that queue only once in 61
// time slices, and each page would otherwise use a slice of several milliseconds.
func YieldPeriodically(i int) {
	if i%itemsPerYield == itemsPerYield-1 {
		runtime.Gosched()
	}
}
