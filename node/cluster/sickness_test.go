package cluster

import (
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/internal/membership"
	"github.com/starling-db/starling/internal/peerpb"
)

func TestFailureRecord(t *testing.T) {
	gossip := map[string]membership.Node{
		"alive":    {State: membership.Alive},
		"dead":     {State: membership.Dead, Meta: &peerpb.GossipMeta{Ready: true}},
		"starting": {State: membership.Dead},
		"left":     {State: membership.Left},
		"storage":  {State: membership.Left, Meta: &peerpb.GossipMeta{StorageFailed: true}},
	}
	// Each cycle runs three times, and each of its events takes a second.
	for cycle, want := range map[string]Sickness{
		"restart":                    {Failures: 3, For: 2 * time.Second},
		"restart late-ping":          {Failures: 3, For: 4 * time.Second},
		"dead alive restart":         {Failures: 3, For: 6 * time.Second},
		"starting alive":             {Failures: 3, For: 4 * time.Second},
		"dead alive":                 {},
		"left alive restart":         {},
		"clean-restart":              {},
		"clean-restart left alive":   {},
		"starting alive ping":        {},
		"restart storage alive ping": {Failures: 3, For: 8 * time.Second},
		"storage alive ping restart": {Failures: 3, For: 8 * time.Second},
		"restart hour":               {},
		"hour restart":               {Failures: 1},
		"hour storage alive restart": {Failures: 3, StorageFailed: true, For: 2*time.Hour + 8*time.Second},
	} {
		r, now := failureRecord{process: 1}, time.Duration(0)
		for event := range strings.FieldsSeq(strings.Repeat(cycle+" ", 3)) {
			switch now += time.Second; event {
			case "restart":
				r.onProcess(r.process+1, false, now, time.Minute)
			case "clean-restart":
				r.onProcess(r.process+1, true, now, time.Minute)
			case "ping":
				r.onProcess(r.process, false, now, time.Minute)
			case "late-ping":
				r.onProcess(r.process-1, false, now, time.Minute)
			case "hour":
				now += time.Hour
			default:
				r.onGossip(gossip[event], now, time.Minute)
			}
		}
		if got := r.sickness(now, time.Minute); got != want {
			t.Errorf("%s: got %+v, want %+v", cycle, got, want)
		}
	}
}
