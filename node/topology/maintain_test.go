package topology

import (
	"testing"
	"time"

	"github.com/starling-db/starling/internal/membership"
)

func TestIsJoinBatchReady(t *testing.T) {
	now := time.Unix(1000, 0)
	for _, c := range []struct {
		seenFor []time.Duration
		want    bool
	}{
		{nil, false},
		{[]time.Duration{joinQuietPeriod - 1}, false},
		{[]time.Duration{joinQuietPeriod}, true},
		{[]time.Duration{joinQuietPeriod, 0}, false},
		{[]time.Duration{joinQuietPeriod + 3*time.Second, joinQuietPeriod}, true},
		{[]time.Duration{maxJoinDelay - 1, 0}, false},
		{[]time.Duration{0, maxJoinDelay}, true}, // a flapping node cannot delay the batch forever
	} {
		var joining []membership.Node
		for _, d := range c.seenFor {
			joining = append(joining, membership.Node{StateSince: now.Add(-d)})
		}
		if got := isJoinBatchReady(joining, now); got != c.want {
			t.Errorf("seen for %v: %v", c.seenFor, got)
		}
	}
}
