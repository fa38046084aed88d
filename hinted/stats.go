package hinted

import "sync/atomic"

// Stats holds a Replayer's metrics. CorruptHints and ActiveTargets are gauges; the other fields are
// cumulative counters.
type Stats struct {
	// Delivered counts hints that were acknowledged durably and deleted. DeliveredBytes is the
	// total size of their states.
	Delivered, DeliveredBytes uint64
	// AckedButChanged counts acknowledged hints whose item had changed and must be sent again.
	AckedButChanged uint64
	// Failed counts hints whose delivery failed. They remain stored.
	Failed uint64
	// CorruptHints is the number of unreadable hints found by the last complete pass over each target.
	// They are skipped and left for anti-entropy to repair.
	CorruptHints int64
	// ActiveTargets is the number of targets that are currently receiving hints.
	ActiveTargets int
}

// counters holds the live values of the fields of [Stats].
type counters struct {
	delivered, deliveredBytes, ackedButChanged, failed atomic.Uint64
	corruptHints, activeTargets                        atomic.Int64
}

// Stats returns a snapshot of the metrics.
func (r *Replayer) Stats() Stats {
	return Stats{
		Delivered:       r.counters.delivered.Load(),
		DeliveredBytes:  r.counters.deliveredBytes.Load(),
		AckedButChanged: r.counters.ackedButChanged.Load(),
		Failed:          r.counters.failed.Load(),
		CorruptHints:    r.counters.corruptHints.Load(),
		ActiveTargets:   int(r.counters.activeTargets.Load()),
	}
}
