package kv

import (
	"testing"
	"time"

	"github.com/starling-db/starling/causal"
)

func (*ringChangeNode) SinceOutage() time.Duration { return 10 * time.Second }

func TestOnlyMissedRetriesNeedLookup(t *testing.T) {
	now := time.Now()
	clock := causal.NewClock(func() time.Time { return now }, time.Second, 0)
	for _, tc := range []struct {
		policy    causal.Policy
		age       time.Duration
		inContext bool
		want      bool
	}{
		{policy: causal.LastWriteWins, age: 9 * time.Second},
		{policy: causal.LastWriteWins, age: 11 * time.Second, want: true},
		{policy: causal.LastWriteWins, inContext: true, want: true},
		{policy: causal.Siblings, age: 11 * time.Second},
	} {
		w := causal.Write{RequestID: causal.RequestID{}.WithMillis(now.Add(-tc.age).UnixMilli())}
		if tc.inContext {
			w.Context = causal.NewPast(nil, []causal.RequestID{w.RequestID})
		}
		if got := needsRetryLookup(new(ringChangeNode), clock, tc.policy, &w); got != tc.want {
			t.Errorf("%+v: got %t", tc, got)
		}
	}
}
