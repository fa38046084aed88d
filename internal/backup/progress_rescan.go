package backup

import "github.com/starling-db/starling/causal"

// The segment that ends a spool overflow lacks the writes that the node has handed off or dropped meanwhile.
// Other members now hold them. The node therefore requests a rescan, in which every member archives all of its
// items that changed in that period.
//
// A rescan is the takeover of a fictitious ended process of the node (see progressLedger). It thus survives
// restarts, and holds back the archive frontier and the checkpoints of change feeds until it is done.
//
// A member that has too little space for the result has an overflow of its own. One with less than a quarter
// of its disk reserve free spools nothing, and so delays the rescan until it has space.

const (
	// The process ID of a rescan is rescanIDPrefix followed by rescanIDBits bits.
	rescanIDPrefix = 0xFFFFFE
	rescanIDBits   = 40
)

func isRescan(process uint64) bool { return process>>rescanIDBits == rescanIDPrefix }

// requestRescan adds a rescan to the ledger, and records this node's own part of it. The caller holds mu.
func (a *Archiver) requestRescan(start, end causal.HLC) {
	if own, added := a.ledger.requestRescan(start, end); added {
		a.recordTakeover(own)
	}
}

// requestRescan asks the members to archive everything that changed from start to end, the period of an
// overflow or of the replacement of a damaged spool file. The result is this node's own part of the rescan,
// which the segment for that period completes. added is false if a deferred request covers this one.
//
// Only one request of a node runs at a time, so that a stalled member does not let them accumulate.
func (l *progressLedger) requestRescan(start, end causal.HLC) (own processTakeover, added bool) {
	running, deferred := l.ownRescans()
	if deferred != nil {
		deferred.archivedUntil = min(deferred.archivedUntil, start)
		return own, false
	}
	idAt := func(millis int64) uint64 {
		return rescanIDPrefix<<rescanIDBits | (l.processID+uint64(millis))%(1<<rescanIDBits)
	}
	id := idAt(end.Millis())
	if l.endedProcesses[id] != nil { // an overflow and a replacement can end together
		id = idAt(end.Millis() + 1)
	}
	l.endedProcesses[id] = &endedProcess{node: l.self, archivedUntil: start, isDeferred: running != nil}
	return processTakeover{processID: id, from: start, until: end}, true
}

// ownRescans returns this node's unfinished requests. Either may be nil.
func (l *progressLedger) ownRescans() (running, deferred *endedProcess) {
	for process, e := range l.endedProcesses {
		switch {
		case !isRescan(process) || e.node != l.self || e.takeoverDone:
		case e.isDeferred:
			deferred = e
		default:
			running = e
		}
	}
	return running, deferred
}

// startDeferredRescan includes the deferred request in later reports, if its predecessor is done.
func (l *progressLedger) startDeferredRescan() {
	if running, deferred := l.ownRescans(); running == nil && deferred != nil {
		deferred.isDeferred = false
	}
}
