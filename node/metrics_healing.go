package node

import (
	"strings"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/node/telemetry"
	"github.com/starling-db/starling/node/topology/healing"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// addHealingStats adds the actions of self-healing, its state and what blocks it to a sample.
func (m metricSource) addHealingStats(s *telemetry.Sample) {
	s.HealingActions = countHealingActions(m.n.metadataManager.Snapshot().History, m.n.clock.WallTime().Add(-24*time.Hour))
	a, observes := m.n.topology.LatestAssessment()
	if !observes {
		return
	}
	for state := pb.SelfHealingStatus_STATE_OFF; state <= pb.SelfHealingStatus_STATE_HEALING; state++ {
		s.HealingStates = append(s.HealingStates, telemetry.HealingState{
			State: strings.ToLower(strings.TrimPrefix(state.String(), "STATE_")), Current: state == a.Healing.State,
		})
	}
	for _, reason := range healing.Reasons {
		s.Obstacles = append(s.Obstacles, telemetry.Obstacle{
			Reason: string(reason), Healing: reason == a.Healing.Reason, Rebalance: reason == a.Rebalance.Reason,
		})
	}
}

// countHealingActions reads the ring's history. A counter would be lost with the node that acted.
func countHealingActions(history []metadata.EpochChange, since time.Time) []telemetry.HealingActions {
	var replaced, removed, added, aborted int
	for _, c := range history {
		switch {
		case !c.Automatic || causal.HLC(c.InstalledAt).Millis() <= since.UnixMilli():
		case c.Kind == peerpb.EpochChange_KIND_ABORTED:
			aborted++
		case c.Kind != peerpb.EpochChange_KIND_BEGUN:
		case len(c.Removed) > len(c.Added):
			removed++
		case len(c.Removed) > 0:
			replaced++
		default:
			added++
		}
	}
	return []telemetry.HealingActions{
		{Action: "replace", LastDay: replaced}, {Action: "remove", LastDay: removed},
		{Action: "add", LastDay: added}, {Action: "abort", LastDay: aborted},
	}
}
