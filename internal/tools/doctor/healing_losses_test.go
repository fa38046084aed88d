package doctor

import (
	"testing"
	"time"

	"github.com/starling-db/starling/client"
)

func TestHealingLosses(t *testing.T) {
	for name, c := range map[string]struct {
		kind   client.LossKind
		age    time.Duration
		bucket string
		want   int
	}{
		"recent":         {client.LossBySelfHealing, time.Hour, "cache", 1},
		"old":            {client.LossBySelfHealing, 73 * time.Hour, "cache", 0},
		"dropped bucket": {client.LossBySelfHealing, time.Hour, "", 0},
		"by an operator": {client.LossBySkip, time.Hour, "cache", 0},
	} {
		s := healthyState()
		s.ring.Losses = []client.AcceptedLoss{
			{Kind: c.kind, Time: time.Now().Add(-c.age), Nodes: []string{"d"}, Buckets: []client.AffectedBucket{{Name: c.bucket}}},
		}
		if got := checkHealingLosses(&s); len(got) != c.want {
			t.Errorf("%s: got %v, want %d findings", name, got, c.want)
		}
	}
}
