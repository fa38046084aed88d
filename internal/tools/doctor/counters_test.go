package doctor

import (
	"testing"

	"github.com/starling-db/starling/client"
)

func TestCounterCheck(t *testing.T) {
	for writers, want := range map[uint64]string{3071: "", 3072: StateWarn, 15359: StateWarn, 15360: StateFail} {
		s := healthyState()
		s.status.LimitUsage = []client.LimitUsage{
			{Kind: "counter_writers", Used: writers, Subject: "views"}, {Kind: "counter_writers", Used: 2000, Subject: "likes"},
		}
		var got string
		for _, f := range checkCounters(&s) {
			got += f.State
		}
		if got != want {
			t.Errorf("with %d writers, the state is %q, want %q", writers, got, want)
		}
	}
}
