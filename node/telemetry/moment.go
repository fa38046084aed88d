package telemetry

import "time"

// Moment summarizes a node's activity during about ten seconds. It is the element type of the
// deprecated node.Inside.History.
type Moment struct {
	// End is the end of the period.
	End time.Time
	// Requests is the number of client requests per second. Failed is the number per second that
	// were rejected or failed.
	Requests, Failed float64
	// Typical is the p50 latency, and Slow is the p99 latency.
	Typical, Slow time.Duration
	// DiskBytes is the disk space used by the data.
	DiskBytes uint64
}
