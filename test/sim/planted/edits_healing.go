package planted

var healingBugs = []Bug{
	{
		Name: "heal-without-delay", HealingSeed: 11, Checker: "healing",
		Description: "self-healing removes a member as soon as gossip declares it dead",
	},
	{
		Name: "heal-during-outage", HealingSeed: 245, Checker: "healing",
		Description: "self-healing removes a whole zone",
	},
	{
		Name: "heal-ignores-weak-bucket", HealingSeed: 49, Checker: "healing",
		Description: "self-healing removes a member although one replica satisfies a bucket's R or W",
	},
	{
		Name: "heal-ignores-fallbacks", HealingSeed: 101, Checker: "healing",
		Description: "self-healing removes W members that share no partition, but can form a sloppy quorum",
	},
	{
		Name: "heal-ignores-placement", HealingSeed: 232, Checker: "healing",
		Description: "self-healing leaves partitions with fewer replicas or zones",
	},
	{
		Name: "heal-ignores-space", HealingSeed: 27, Checker: "healing",
		Description: "self-healing moves data to a disk that has no room for it",
	},
	{
		Name: "heal-ignores-suspension", HealingSeed: 42, Checker: "healing",
		Description: "self-healing acts while it is suspended",
	},
	{
		Name: "heal-ignores-daily-limit", HealingSeed: 121, Checker: "healing",
		Description: "self-healing exceeds its limit of actions per day",
	},
	{
		Name: "heal-overrides-operator", HealingSeed: 56, Checker: "healing",
		Description: "a node that an operator removed wipes itself in order to rejoin",
	},
	{
		Name: "heal-never-readmits", HealingSeed: 35, Checker: "liveness",
		Description: "a node that self-healing removed stays out after it has returned",
	},
	{
		Name: "heal-ignores-crash-loop", HealingSeed: 14, Checker: "liveness",
		Description: "a member that keeps crashing is never replaced",
	},
	{
		Name: "heal-ignores-stall", HealingSeed: 86, Checker: "liveness",
		Description: "a member with a stalled disk is never replaced",
	},
	{
		Name: "heal-ignores-shared-cause", HealingSeed: 102, Checker: "healing",
		Description: "self-healing removes the last node to recover from a cause that several share",
	},
	{
		Name: "heal-completes-rollout", HealingSeed: 52, Checker: "healing",
		Description: "self-healing replaces one member after another that restarts with an empty directory",
	},
	{
		Name: "heal-wipes-without-rejoin", HealingSeed: 83, Checker: "healing",
		Description: "a reverted node wipes its directory although the daily limit keeps it out",
	},
	{
		Name: "heal-spreads-shared-crash", HealingSeed: 22, Checker: "healing",
		Description: "self-healing removes a dead member while two others keep crashing",
	},
	{
		Name: "heal-idles-in-shared-crash", HealingSeed: 39, Checker: "healing",
		Description: "a shared crash goes unnoticed unless a majority has a record of it",
	},
	{
		Name: "damaged-node-decides-alone", HealingSeed: 11, Checker: "healing",
		Description: "a member sets its data aside after one storage failure, without asking the others",
	},
	{
		Name: "heal-waits-forever", HealingSeed: 94, Checker: "liveness",
		Description: "a wait without progress is never reported as blocked",
	},
	{
		Name: "heal-names-useless-remedy", HealingSeed: 121, Checker: "liveness",
		Description: "the command in a remedy succeeds, but leaves the cluster blocked",
	},
}

const (
	healingDecide = "node/topology/healing/decide.go"
	healingSafety = "node/topology/healing/safety.go"
	sharedCause   = "node/topology/healing/shared_cause.go"
	sickness      = "node/cluster/sickness.go"
)

var healingEdits = []edit{
	insertAfter("node/topology/healing/input.go", "deadFor(id ring.NodeID) time.Duration {",
		`if planted.Is("heal-without-delay") { return in.Settings.Delay }`),
	insertAfter(healingDecide, "checkOutage(dead []ring.NodeID) *Decision {", `if planted.Is("heal-during-outage") { return nil }`),
	extendExpr(healingSafety, "!seen[k]", `&& !(planted.Is("heal-ignores-weak-bucket") && b.Name == "weak")`),
	extendExpr(healingSafety, "if b.Linearizable", `|| planted.Is("heal-ignores-fallbacks")`),
	insertAfter(healingSafety, "checkPlacement(joint *ring.Epoch) error {", `if planted.Is("heal-ignores-placement") { return nil }`),
	insertAfter(healingSafety, "CheckSpace(space planner.Space) error {", `if planted.Is("heal-ignores-space") { return nil }`),
	extendExpr("internal/metadata/healing.go", "!now.Before(h.SuspendedUntil)", `|| h.On && planted.Is("heal-ignores-suspension")`),
	insertAfter(healingDecide, "checkDailyLimit(dead []ring.NodeID) *Decision {",
		`if planted.Is("heal-ignores-daily-limit") { return nil }`),
	extendExpr("node/wipe.go", "!n.topology.WipesToRejoin(snap, n.id)", `&& !planted.Is("heal-overrides-operator")`),
	insertAfter("node/topology/healing/options.go", "returners() (out []Outsider) {",
		`if planted.Is("heal-never-readmits") { return nil }`),
	extendExpr(sickness, "s.Failures >= minFlappingFailures", `&& !planted.Is("heal-ignores-crash-loop")`),
	extendExpr(sickness, "now-r.stalledSince >= maxDiskStall", `&& !planted.Is("heal-ignores-stall")`),
	extendExpr(sickness, "other != r", `&& !planted.Is("heal-ignores-shared-cause")`),
	extendExpr(sharedCause, "in.Settings.Disks != pb.DiskKind_DISK_KIND_PERSISTENT", `|| planted.Is("heal-completes-rollout")`),
	insertAfter("node/topology/heal_rejoin.go", "mayGiveUpData(ctx context.Context) bool {",
		`if planted.Is("heal-wipes-without-rejoin") { return true }`),
	extendExpr(sharedCause, "count < 2", `|| len(dead) > 0 && in.sick.IsZero() && planted.Is("heal-spreads-shared-crash")`),
	extendExpr(sharedCause, "in.sicknessObservers(m.ID) > 0", `&& (in.isSick(m.ID) || !planted.Is("heal-idles-in-shared-crash"))`),
	extendExpr("node/damaged.go", "!n.topology.NeedsOwnReplacement(ctx, snap)", `&& !planted.Is("damaged-node-decides-alone")`),
	insertAfter("node/topology/healing/waits.go", "unlessStalled(d *Decision, s stall) *Decision {",
		`if planted.Is("heal-waits-forever") { return d }`),
	insertAfter("node/topology/healing/remedies.go", "raiseDailyLimit(dead []ring.NodeID) string {",
		`if planted.Is("heal-names-useless-remedy") { return "run starling cluster self-healing on --max-per-day 1" }`),
}
