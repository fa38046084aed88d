package cluster

import (
	"slices"
	"testing"
	"time"

	"github.com/starling-db/starling/ring"
)

// A node's most recent readiness report wins, even if older reports arrive after it.
func TestLatestReadinessReportWins(t *testing.T) {
	type report struct {
		ready bool
		at    time.Duration
	}
	for name, test := range map[string]struct {
		report  []report
		unready bool
		since   time.Duration
	}{
		"nothing":               {},
		"ready":                 {report: []report{{true, 1}}, since: 1},
		"not ready":             {report: []report{{false, 1}}, unready: true, since: 1},
		"not ready for long":    {report: []report{{false, 1}, {false, 5}}, unready: true, since: 1},
		"ready by now":          {report: []report{{false, 1}, {true, 5}}, since: 5},
		"ready, heard late":     {report: []report{{false, 5}, {true, 1}}, unready: true, since: 5},
		"not ready, heard late": {report: []report{{true, 5}, {false, 1}}, since: 5},
		"not ready again":       {report: []report{{false, 1}, {true, 5}, {false, 9}}, unready: true, since: 9},
	} {
		var r peerReadiness
		id := ring.NodeID{1}
		r.record(ring.NodeID{2}, !test.unready, 100)
		for _, s := range test.report {
			r.record(id, s.ready, s.at)
		}
		if since, unready := r.notReadySince(id); unready != test.unready || since != test.since {
			t.Errorf("%s: unready %v since %v, want %v since %v", name, unready, since, test.unready, test.since)
		}
	}
}

// Gossip may be stale, so a node that was ready is probed before it is marked as not ready.
func TestNotReadyGossipIsVerified(t *testing.T) {
	now := func() time.Duration { return 9 }
	for name, test := range map[string]struct {
		answers, ready bool // whether the node answers the probe, and what it reports
		unready        bool
	}{
		"stale gossip": {answers: true, ready: true},
		"not ready":    {answers: true, unready: true},
		"no response":  {unready: true},
	} {
		r := peerReadiness{verifyCh: make(chan struct{}, 1)}
		id, other := ring.NodeID{1}, ring.NodeID{2}
		r.recordGossip(other, false, 1)
		r.recordGossip(other, true, 2)
		r.record(id, true, 2)
		r.recordGossip(id, false, 3)
		if _, unready := r.notReadySince(id); unready || len(r.verifyCh) != 1 {
			t.Errorf("%s: unready %v, %d probes pending; want a ready node and one probe", name, unready, len(r.verifyCh))
		}
		var probed []ring.NodeID
		r.probeUnverified(func(id ring.NodeID) {
			probed = append(probed, id)
			if test.answers {
				r.record(id, test.ready, 4)
			}
		}, now)
		if _, unready := r.notReadySince(id); unready != test.unready || !slices.Equal(probed, []ring.NodeID{id}) {
			t.Errorf("%s: unready %v after asking %v, want %v after asking %v alone",
				name, unready, probed, test.unready, id)
		}
		if _, unready := r.notReadySince(other); unready {
			t.Errorf("%s: a node that gossip reported as ready is marked not ready", name)
		}
		r.probeUnverified(func(id ring.NodeID) { t.Errorf("%s: %v is asked again", name, id) }, now)
	}
}
