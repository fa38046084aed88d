package telemetry

// HealingState reports whether self-healing is in one state.
type HealingState struct {
	State   string `label:"state"`
	Current bool   `metric:"self_healing_state" help:"1 for the current state of self-healing: off, idle, waiting, blocked or healing. Three live members report it."`
}

// Obstacle holds the gauges for one value of the reason label.
type Obstacle struct {
	Reason    string `label:"reason"`
	Healing   bool   `metric:"self_healing_blocked" help:"1 if self-healing is blocked for this reason. Three live members report it."`
	Rebalance bool   `metric:"rebalance_blocked" help:"1 if a rebalance has made no progress for this reason for longer than the delay of self-healing, even if that is off. Three live members report it."`
}

// HealingActions counts one kind of action of self-healing.
type HealingActions struct {
	Action  string `label:"action"`
	LastDay int    `metric:"self_healing_actions" help:"Actions that self-healing began in the whole cluster in the last 24 hours: replace, remove, add or abort."`
}
