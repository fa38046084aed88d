package doctor

import (
	"fmt"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/client"
)

// counterWritersKind has a check of its own, because a healthy counter can use half of its lowest limit.
const counterWritersKind = "counter_writers"

// checkCounters reports the fullest counter once it has reached three quarters of a limit on its writers.
func checkCounters(s *clusterState) []Finding {
	var fullest client.LimitUsage
	for _, l := range s.status.LimitUsage {
		if l.Kind == counterWritersKind && l.Used > fullest.Used {
			fullest = l
		}
	}
	const lowest, highest = causal.MaxCounterWriters, causal.MaxCounterWritersForNodes
	if fullest.Used < lowest*3/4 {
		return nil
	}
	state := StateWarn
	if fullest.Used >= highest*3/4 {
		state = StateFail
	}
	return []Finding{{
		State: state,
		Message: fmt.Sprintf("a counter in bucket %s recently had %d writers; it rejects increments with a request ID "+
			"at %d, and all increments at %d", fullest.Subject, fullest.Used, lowest, highest),
		Help:  counterAdvice(s.status),
		Nodes: []string{fullest.Node},
	}}
}

func counterAdvice(s *client.Status) string {
	var down []string
	for _, n := range s.Nodes {
		if n.Member && n.Liveness != client.Alive {
			down = append(down, n.Name)
		}
	}
	if len(down) > 0 {
		return "writers do not expire while a node is down; restart, replace or remove " + joinNames(down)
	}
	return "reuse clients, and increment without request IDs; writers expire only after repair, so also finish " +
		"any rebalance, and check the settings repair-interval and repair-window"
}
