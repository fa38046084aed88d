package doctor

import (
	"testing"

	"github.com/starling-db/starling/client"
)

func TestCounterCheck(t *testing.T) {
	for writers, want := range map[uint32]string{3071: "", 3072: StateWarn, 15359: StateWarn, 15360: StateFail} {
		s := healthyState()
		s.status.Nodes[0].Troubles = &client.NodeTroubles{CounterWriters: writers, CounterBucket: "views"}
		s.status.Nodes[1].Troubles = &client.NodeTroubles{CounterWriters: 2000, CounterBucket: "likes"}
		var got string
		for _, f := range checkCounters(&s) {
			got += f.State
		}
		if got != want {
			t.Errorf("with %d writers, the state is %q, want %q", writers, got, want)
		}
	}
}
