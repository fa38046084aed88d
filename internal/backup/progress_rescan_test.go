package backup

import (
	"slices"
	"testing"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup/spool"
	"github.com/starling-db/starling/ring"
)

// However often a node overflows, it has two requests at most, and no frontier passes an unfinished one.
func TestRescansRunInTurn(t *testing.T) {
	members, now := []ring.NodeID{{1}, {2}}, time.Now()
	node, peer := newProgressLedger(members[0], 1), newProgressLedger(members[1], 2)
	second := func(n int64) causal.HLC { return causal.NewHLC(n*1000, 0).Boundary() }
	responsive := func(ring.NodeID) peerHealth { return peerHealth{responsive: true} }
	wantFrontier := func(want causal.HLC) {
		t.Helper()
		for _, pair := range [][2]*progressLedger{{peer, node}, {node, peer}, {peer, node}} {
			to, from := pair[0], pair[1]
			to.applyReport(from.self, from.processID, from.report(), now)
			to.updateLiveness(members, responsive, now, true)
			if got, _ := to.frontier(members); got != want {
				t.Fatalf("the frontier of process %d is %v, want %v", to.processID, got, want)
			}
		}
	}

	node.archivedUntil, peer.archivedUntil = second(1), second(100)
	for end := int64(2); end <= 100; end++ {
		if own, added := node.requestRescan(second(end-1), second(end)); added {
			node.markTakenOver(own.processID)
		}
		node.archivedUntil = second(end)
		wantFrontier(second(1))
	}
	for _, want := range []causal.HLC{second(2), second(100)} {
		requests := node.report().GetEnded()
		if len(requests) != 1 {
			t.Fatalf("the node reports %v, want one request", requests)
		}
		peer.markTakenOver(requests[0].GetProcess())
		wantFrontier(want)
	}
	if n := len(node.endedProcesses) + len(peer.endedProcesses); n != 0 {
		t.Errorf("%d requests remain", n)
	}
}

// Retained segments list changes by process, and none belongs to a rescan.
func TestRescanIgnoresRetainedSegments(t *testing.T) {
	r := newSpoolingRig(t)
	from := r.spooledUntil
	r.spoolNextSecond()
	r.spoolNextSecond()
	r.requestTakeover(rescanIDPrefix<<rescanIDBits, from)
	r.must(r.takeOverEndedProcesses(t.Context()))
	r.spoolNextSecond()
	coversPeriod := func(f spool.File) bool { return f.From <= from && f.End == r.spooledUntil }
	if files := r.spool.PendingFiles(); !slices.ContainsFunc(files, coversPeriod) {
		t.Errorf("the spool has %+v, want a segment from %v", files, from)
	}
}
