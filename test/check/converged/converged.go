// Package converged checks that replicas converge after all faults have ended. All owners of an
// item must hold identical bytes, including causal histories. Other nodes must hold no copy,
// because fallbacks delete theirs after hinted handoff. All hints must be delivered within
// [MaxHandoffTime]. A node that never returned excuses remaining hints and fallback copies, but not
// differences between owners.
package converged

import (
	"bytes"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/test/history"
)

const checkerName = "converged"

// MaxHandoffTime is the time allowed for delivering all hints once all nodes are back.
const MaxHandoffTime = 60 * time.Second

// Check validates the replicas and hints at the end of the run.
func Check(run *history.Run) (out []history.Violation) {
	violated := func(key history.Key, format string, args ...any) {
		out = append(out, history.Violation{
			Checker: checkerName, Key: key, Op: -1, Message: fmt.Sprintf(format, args...),
		})
	}
	for _, f := range run.Finals {
		var first *history.ReplicaState
		for i := range f.Copies {
			c := &f.Copies[i]
			switch {
			case !c.Owner:
				if len(c.State) > 0 && len(run.RemovedNodes) == 0 {
					violated(f.Key, "%s is not an owner but still has a copy: %s", c.Node, formatVersions(c.Versions))
				}
			case first == nil:
				first = c
			case !bytes.Equal(afterGC(first.State, run.PurgedBefore), afterGC(c.State, run.PurgedBefore)):
				violated(f.Key, "owners differ: %s has %d bytes: %s; %s has %d bytes: %s",
					first.Node, len(first.State), formatVersions(first.Versions), c.Node,
					len(c.State), formatVersions(c.Versions))
			}
		}
	}
	if len(run.RemovedNodes) > 0 {
		return out
	}
	for _, node := range slices.Sorted(maps.Keys(run.HintsLeft)) {
		if n := run.HintsLeft[node]; n > 0 {
			violated(history.Key{}, "%s has %d undelivered hints", node, n)
		}
	}
	if run.HandoffDuration > MaxHandoffTime {
		violated(history.Key{}, "hint delivery took %v after all nodes recovered, limit %v",
			run.HandoffDuration, MaxHandoffTime)
	}
	return out
}

// afterGC returns the encoded state b after tombstone GC up to before. Owners run GC independently,
// so their states are comparable only in this form.
func afterGC(b []byte, before causal.HLC) []byte {
	state, err := causal.DecodeState(b)
	if err != nil {
		return b // another checker reports undecodable states
	}
	state, purged := causal.Purge(state, before, before)
	switch {
	case !purged:
		return b
	case len(state.Versions) == 0:
		return nil
	default:
		return causal.AppendState(nil, state)
	}
}

func formatVersions(versions []history.Version) string {
	out := "nothing"
	for i, v := range versions {
		if i == 0 {
			out = ""
		} else {
			out += ", "
		}
		out += fmt.Sprintf("%s %q %v", v.Write, v.Value, v.Dot)
	}
	return out
}
