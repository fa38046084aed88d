package clustercmd

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/internal/tools/humanize"
)

const (
	// scalePollInterval is the interval at which the scaler polls the cluster.
	scalePollInterval = time.Second
	// unreachableTimeout is how long the scaler tolerates an unreachable cluster, for example while
	// nodes restart, before it fails.
	unreachableTimeout = time.Minute
)

func clusterScaleCommand(env *cmdenv.Env) *cobra.Command {
	var dryRun, leaveOnly bool
	var allowed overrides
	var region string
	var wait time.Duration
	cmd := &cobra.Command{
		Use:   "scale NAME=COUNT...",
		Short: "Scale a group of numbered nodes (NAME-0, NAME-1, ...) up or down",
		Long: `Add or remove nodes with sequential names, such as the pods of a Kubernetes StatefulSet, and wait
for the rebalance to finish. NAME=5 means the nodes NAME-0 to NAME-4: a single topology change adds
any of these nodes that are not yet members, and removes NAME-5 and higher. Specify one NAME=COUNT
for each StatefulSet. The command waits for joining nodes to start (see --wait), and for any
rebalance of self-healing to finish.

When the command succeeds, the cluster no longer depends on the nodes that left. If you interrupt
the command, the rebalance continues; run the same command again to resume.`,
		Example: `  starling cluster scale starling=5
  starling cluster scale starling=3 --dry-run
  starling cluster scale zone-a=2 zone-b=2 zone-c=2`,
		Args: cobra.MinimumNArgs(1),
		RunE: env.ClientRunE(func(ctx context.Context, c *client.Client, args []string) error {
			sets, err := parseNodeSets(args)
			if err != nil {
				return err
			}
			if wait < 0 {
				return cmdenv.Usagef("invalid --wait %v: must not be negative", wait)
			}
			target := scaleTarget{sets: sets, leaveOnly: leaveOnly, datacenter: region}
			s := scaler{env: env, c: c, target: target, joinDeadline: time.Now().Add(wait), allowed: allowed}
			if dryRun {
				return s.dryRun(ctx)
			}
			return s.run(ctx)
		}),
	}
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "show the plan without applying it")
	cmd.Flags().BoolVar(&leaveOnly, "leave-only", false, "only remove nodes; do not add any")
	cmd.Flags().DurationVar(&wait, "wait", 10*time.Minute, "how long to wait for joining nodes to start")
	allowed.register(cmd)
	AddRegionFlag(cmd, &region)
	return cmd
}

// AddRegionFlag adds --region, which confines scaling to one datacenter.
func AddRegionFlag(cmd *cobra.Command, region *string) {
	cmd.Flags().StringVar(region, "region", "", "refuse to scale if a member with a matching name is outside this datacenter")
}

// ScaleDown removes nodes from the cluster, like "starling cluster scale --leave-only". counts maps a
// node name prefix to the number of nodes to keep, which may be zero. For example, {"db": 2} keeps
// db-0 and db-1, and removes db-2 and higher. region is the value of --region.
func ScaleDown(ctx context.Context, env *cmdenv.Env, c *client.Client, counts map[string]int, region string) error {
	s := scaler{env: env, c: c, target: scaleTarget{leaveOnly: true, datacenter: region}}
	for _, name := range slices.Sorted(maps.Keys(counts)) {
		s.target.sets = append(s.target.sets, nodeSet{name, counts[name]})
	}
	return s.run(ctx)
}

// Join adds running nodes to the cluster in one rebalance, and waits until that has finished. wait limits the time
// until the nodes can join.
func Join(ctx context.Context, env *cmdenv.Env, c *client.Client, nodes []string, wait time.Duration) error {
	s := scaler{env: env, c: c, target: scaleTarget{joining: nodes}, joinDeadline: time.Now().Add(wait)}
	return s.run(ctx)
}

// scaler implements "starling cluster scale". It adds and removes nodes until the cluster's
// membership matches the target.
type scaler struct {
	env     *cmdenv.Env
	c       *client.Client
	target  scaleTarget
	allowed overrides
	// joinDeadline is when the scaler stops waiting for joining nodes to start.
	joinDeadline time.Time
	// rebalanceEpoch is the epoch of the rebalance that the scaler is waiting for, or 0 if there is
	// none.
	rebalanceEpoch      uint64
	lastProgressMessage string
}

// printProgress prints a capitalized progress message, unless it repeats the previous one.
func (s *scaler) printProgress(line string) {
	if line != s.lastProgressMessage {
		s.env.Notef("%s%s", strings.ToUpper(line[:1]), line[1:])
	}
	s.lastProgressMessage = line
}

// fetchState fetches the ring, the node statuses and the largest replication factor, from which the
// scaler chooses its next action.
func (s *scaler) fetchState(ctx context.Context) (v scaleState, err error) {
	if v.ring, err = s.c.DescribeRing(ctx); err != nil {
		return v, err
	}
	status, err := s.c.Status(ctx, client.LocalOnly())
	if err != nil {
		return v, err
	}
	routing, err := s.c.Ring(ctx) // unlike ListBuckets, it includes internal buckets
	if err != nil {
		return v, err
	}
	v.nodes, v.selfHealing = status.Nodes, status.SelfHealing
	if v.selfHealing != nil && v.selfHealing.State == client.SelfHealingUnknown {
		if v.selfHealing, err = s.c.DescribeSelfHealing(ctx); err != nil {
			return v, err
		}
	}
	for _, b := range routing.Buckets {
		if b.N > v.maxReplicas {
			v.maxReplicas, v.maxReplicasBucket = b.N, b.Name
		}
	}
	return v, nil
}

// run polls the cluster, and adds or removes nodes until the membership matches s.target.
func (s *scaler) run(ctx context.Context) error {
	lastResponse := time.Now()
	for {
		v, err := s.fetchState(ctx)
		done := false
		if err == nil {
			lastResponse = time.Now()
			done, err = s.runNextStep(ctx, v)
		}
		switch {
		case done:
			return showScaleResult(ctx, s.env, s.c, v.ring)
		case err != nil && (!IsTransient(err) || time.Since(lastResponse) > unreachableTimeout):
			return err
		case !workers.Sleep(ctx, scalePollInterval):
			s.env.Notef("Any rebalance that has started continues in the background. To resume scaling, " +
				"run the same command again.")
			return &cmdenv.SilentError{Code: cmdenv.ExitFailed}
		}
	}
}

// IsTransient reports whether err may have a temporary cause, such as a node restart or a lost
// response. The scaler continues after such an error, because its next poll of the cluster reveals
// whether the request took effect.
func IsTransient(err error) bool {
	for _, transient := range []error{
		client.ErrUnavailable, client.ErrConnect, client.ErrOutcomeUnknown, client.ErrOverloaded,
		context.DeadlineExceeded,
	} {
		if errors.Is(err, transient) {
			return !errors.Is(err, client.ErrPermission) // as for an expired certificate
		}
	}
	return false
}

// runNextStep takes one action toward the target membership, given the cluster state v: it applies
// a topology change, or prints why it must wait. done is true if the target has been reached.
func (s *scaler) runNextStep(ctx context.Context, v scaleState) (done bool, err error) {
	if s.rebalanceEpoch > 0 && v.ring.Epoch > s.rebalanceEpoch {
		if wasAborted(v.ring, s.rebalanceEpoch) {
			return false, errors.New("the rebalance was aborted and the ring is unchanged; " +
				"run this command again to retry")
		}
		s.printProgress(fmt.Sprintf("The rebalance finished. The ring is at epoch %d.", s.rebalanceEpoch+1))
		s.rebalanceEpoch = 0
	}
	next, err := s.target.nextStep(v)
	_, automatic := automaticRebalance(v.ring)
	switch {
	case err != nil:
		return false, err
	case automatic: // its abort is no reason to stop scaling
	case v.ring.Moving:
		s.rebalanceEpoch = v.ring.Epoch
	case next.nodesNotStarted && time.Now().After(s.joinDeadline):
		return false, fmt.Errorf("%w: %s; start the missing nodes, or increase --wait",
			client.ErrRingChange, next.waitReason)
	case next.waitReason == "" && len(next.changes)+len(next.nodesToUnstage) == 0:
		return true, nil
	}
	if next.waitReason != "" {
		s.printProgress(next.waitReason)
		return false, nil
	}
	return false, s.startRebalance(ctx, next)
}

// wasAborted reports whether the rebalance that began at the given epoch was aborted.
func wasAborted(r *client.RingDescription, epoch uint64) bool {
	return slices.ContainsFunc(r.History, func(e client.RingEvent) bool {
		return e.Epoch == epoch+1 && e.Kind == client.MoveAborted
	})
}

// startRebalance stages and applies the topology changes in next. The cluster may reject a join
// because the new node is not ready yet. Until s.joinDeadline, startRebalance returns nil in that
// case, so that the scaler tries again after its next poll.
func (s *scaler) startRebalance(ctx context.Context, next scaleStep) error {
	err := s.stageAndApply(ctx, next)
	if isShortOfSpace(err) || lacksDataKey(err) { // the staged changes would block automatic joins
		return errors.Join(err, s.unstage(ctx, next))
	}
	joins := slices.ContainsFunc(next.changes, func(c client.RingChange) bool { return c.Kind == client.AddNode })
	if joins && (errors.Is(err, client.ErrRingChange) || errors.Is(err, client.ErrUnknownNode)) &&
		time.Now().Before(s.joinDeadline) {
		// The new nodes may still be starting, or wiping the data of an earlier membership.
		s.printProgress("Waiting until the nodes can join: " + serverMessage(err))
		return nil
	}
	if errors.Is(err, client.ErrRingChange) && s.isSelfHealingRebalancing(ctx) {
		return nil // self-healing won the race for the epoch
	}
	return err
}

func (s *scaler) isSelfHealingRebalancing(ctx context.Context) bool {
	r, err := s.c.DescribeRing(ctx)
	if err != nil {
		return false
	}
	_, found := automaticRebalance(r)
	return found
}

// serverMessage returns the server's error message, without the operation name and node address
// that the client adds.
func serverMessage(err error) string {
	if e, ok := errors.AsType[*client.Error](err); ok {
		return e.Message
	}
	return err.Error()
}

func (s *scaler) stageAndApply(ctx context.Context, next scaleStep) error {
	if err := s.stage(ctx, next); err != nil || len(next.changes) == 0 {
		return err
	}
	plan, err := s.plan(ctx, next)
	if err != nil || plan == nil {
		return err
	}
	for _, c := range plan.Changes {
		s.env.Notef("%s", humanize.RingChange(c))
	}
	for _, w := range plan.Warnings {
		s.printProgress("Warning: " + w)
	}
	epoch, _, err := s.c.ApplyChanges(ctx, plan.ID, s.allowed.callOptions()...)
	if err == nil {
		s.rebalanceEpoch = epoch
		s.printProgress(fmt.Sprintf("The rebalance started at ring epoch %d.", epoch))
	}
	return err
}

// stage stages the topology changes in next.toStage, and discards the staged changes of the nodes
// in next.nodesToUnstage.
func (s *scaler) stage(ctx context.Context, next scaleStep) error {
	if len(next.toStage)+len(next.nodesToUnstage) == 0 {
		return nil
	}
	_, err := s.c.StageChanges(ctx, client.Staging{Changes: next.toStage, Withdraw: next.nodesToUnstage})
	return err
}

// unstage discards the changes in next.toStage, even if ctx is done.
func (s *scaler) unstage(ctx context.Context, next scaleStep) error {
	var rollback scaleStep
	for _, c := range next.toStage {
		rollback.nodesToUnstage = append(rollback.nodesToUnstage, c.Node)
	}
	return s.stage(context.WithoutCancel(ctx), rollback)
}

// plan returns the rebalance plan for the staged topology changes. It returns nil if another client
// has staged changes concurrently; the scaler sees those changes when it next polls the cluster.
func (s *scaler) plan(ctx context.Context, next scaleStep) (*client.RingPlan, error) {
	plan, err := s.c.PlanChanges(ctx)
	isUnrelated := func(c client.RingChange) bool { return !s.target.isScalingChange(c) }
	if err != nil || len(plan.Changes) != len(next.changes) || slices.ContainsFunc(plan.Changes, isUnrelated) {
		return nil, err
	}
	return plan, nil
}

// dryRun implements --dry-run: it prints the first rebalance plan that scaling would apply. To
// compute the plan, it stages the changes and then discards them.
func (s *scaler) dryRun(ctx context.Context) error {
	v, err := s.fetchState(ctx)
	if err != nil {
		return err
	}
	next, err := s.target.nextStep(v)
	switch {
	case err != nil:
		return err
	case next.waitReason != "":
		return fmt.Errorf("%w: cannot compute a plan yet: %s", client.ErrRingChange, next.waitReason)
	case len(next.nodesToUnstage) > 0:
		return fmt.Errorf("%w: changes are already staged for %s; discard them first (starling cluster unstage)",
			client.ErrRingChange, strings.Join(next.nodesToUnstage, ", "))
	case len(next.changes) == 0:
		return showScaleResult(ctx, s.env, s.c, v.ring)
	}
	if err := s.stage(ctx, next); err != nil {
		return err
	}
	plan, err := s.plan(ctx, next)
	if err = errors.Join(err, s.unstage(ctx, next)); err != nil {
		return err
	}
	switch {
	case plan == nil:
		return fmt.Errorf("%w: another client staged changes concurrently; run this command again",
			client.ErrRingChange)
	case s.env.Output == cmdenv.JSON:
		return s.env.WriteJSON(plan)
	}
	printStagedChanges(s.env, plan.Changes)
	printPartitionMoves(s.env, plan)
	s.env.FlushNotef("Nothing has changed. To apply this plan, run the command without --dry-run.")
	return nil
}

// showScaleResult prints the final state of the cluster.
func showScaleResult(ctx context.Context, env *cmdenv.Env, c *client.Client, r *client.RingDescription) error {
	if env.Output == cmdenv.JSON || env.Output == cmdenv.Raw {
		return showRing(env, r)
	}
	members := 0
	for _, m := range r.Members {
		if !m.Departing {
			members++
		}
	}
	env.Notef("Scaling is complete: the cluster has %s.", humanize.Plural(members, "member", "members"))
	warnIfStillStreaming(ctx, env, c)
	return nil
}
