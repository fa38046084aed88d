package hinted

import "sync/atomic"

// Stats holds a Replayer's metrics. Corrupt and Active are gauges; the other fields are cumulative
// counters.
type Stats struct {
	// Delivered counts hints that were acknowledged durably and deleted. Bytes is the total size of
	// their states.
	Delivered, Bytes uint64
	// Changed counts acknowledged hints whose item had changed and must be sent again.
	Changed uint64
	// Failed counts hints whose delivery failed. They remain stored.
	Failed uint64
	// Corrupt is the number of unreadable hints found by the last complete pass over each target.
	// They are skipped and left for anti-entropy to repair.
	Corrupt int64
	// Active is the number of targets that are currently receiving hints.
	Active int
}

// counters holds the live values of the fields of [Stats].
type counters struct {
	delivered, bytes, changed, failed atomic.Uint64
	corrupt, activeTargets            atomic.Int64
}

// Stats returns a snapshot of the metrics.
func (r *Replayer) Stats() Stats {
	return Stats{
		Delivered: r.counters.delivered.Load(),
		Bytes:     r.counters.bytes.Load(),
		Changed:   r.counters.changed.Load(),
		Failed:    r.counters.failed.Load(),
		Corrupt:   r.counters.corrupt.Load(),
		Active:    int(r.counters.activeTargets.Load()),
	}
}
