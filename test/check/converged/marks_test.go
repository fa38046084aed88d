package converged

import (
	"testing"

	"github.com/starling-db/starling/causal"
)

func TestDifferOnlyInMarks(t *testing.T) {
	marked, unmarked := causal.RequestID{1}, causal.RequestID{2}
	state := func(hlc causal.HLC, value string, replaced ...causal.RequestID) causal.State {
		return causal.State{Versions: []causal.Version{{
			Dot: causal.Dot{Actor: 1 << 40, HLC: hlc}, Value: []byte(value), Past: causal.NewPast(nil, replaced),
		}}}
	}
	base := state(1, "v")
	for _, tc := range []struct {
		name string
		a, b causal.State
		want bool
	}{
		{"mark", base, base.WithMarks(marked), true},
		{"record with only a mark", causal.State{}, causal.State{}.WithMarks(marked), true},
		{"inherited marked ID", base, state(1, "v", marked).WithMarks(marked), true},
		{"other ID", base, state(1, "v", unmarked).WithMarks(marked), false},
		{"missing version", causal.State{}, base.WithMarks(marked), false},
		{"other dot", base, state(2, "v").WithMarks(marked), false},
		{"other value", base, state(1, "w").WithMarks(marked), false},
	} {
		a, b := causal.AppendState(nil, tc.a), causal.AppendState(nil, tc.b)
		if DifferOnlyInMarks(a, b) != tc.want || DifferOnlyInMarks(b, a) != tc.want {
			t.Errorf("%s: got %t, want %t", tc.name, !tc.want, tc.want)
		}
	}
}
