package clustercmd

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdflag"
	"github.com/starling-db/starling/internal/encoding/timespan"
	"github.com/starling-db/starling/internal/tools/humanize"
)

// minSafeHealingDelay is the shortest delay that a reboot or a rolling restart is unlikely to exceed.
const minSafeHealingDelay = 5 * time.Minute

func clusterSelfHealingCommand(env *cmdenv.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "self-healing",
		Short: "Show or configure the automatic replacement and removal of dead members",
		Long: `Show the settings of self-healing, and what it is waiting for or doing. Self-healing is off by default.
When it is on, the cluster replaces a member that has been dead for the delay with a spare node of its
zone, or else removes it. A node that returns with an empty disk replaces the member with its name. A
removed node that returns hands off its writes, wipes its data and joins again.

The cluster acts only when that is safe. The state is off, idle, waiting (for something that passes by
itself), blocked (until a node returns or you intervene) or healing. -o raw prints only the state.`,
		Example: `  starling cluster self-healing
  starling cluster self-healing on --delay 1h
  starling cluster self-healing suspend 4h`,
		Args: cobra.NoArgs,
		RunE: env.ClientRunE(func(ctx context.Context, c *client.Client, _ []string) error {
			h, err := c.DescribeSelfHealing(ctx)
			if err != nil {
				return err
			}
			defer warnAboutForecast(ctx, env, c, h)
			return showSelfHealing(env, h)
		}),
	}
	cmd.AddCommand(selfHealingOnCommand(env), selfHealingOffCommand(env), selfHealingSuspendCommand(env),
		selfHealingResumeCommand(env), selfHealingExpendableCommand(env), selfHealingProtectCommand(env))
	return cmd
}

func selfHealingOnCommand(env *cmdenv.Env) *cobra.Command {
	change := client.SelfHealingChange{On: true}
	var disks string
	cmd := &cobra.Command{
		Use:   "on",
		Short: "Turn self-healing on, or change its settings",
		Long: `Turn self-healing on, or change its settings. Settings that you omit keep their values, and a
suspension continues.

With --disks persistent, self-healing does not replace a second member that comes back with an empty
data directory within 24 hours, because the cause is probably a wrong --dir or mount. Choose ephemeral
if you routinely replace machines with local disks. If self-healing is already on and no kind of disks
is stored, the cluster acts as with ephemeral until you choose.`,
		Example: `  starling cluster self-healing on
  starling cluster self-healing on --delay 1h --max-per-day 2`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if cmdflag.Changed(cmd, "delay") && change.Delay <= 0 {
				return cmdenv.Usagef("invalid --delay %v: must be from 10s to 30d", change.Delay)
			}
			if cmdflag.Changed(cmd, "max-per-day") && change.MaxPerDay <= 0 {
				return cmdenv.Usagef("invalid --max-per-day %d: must be from 1 to 24", change.MaxPerDay)
			}
			change.Disks = map[string]client.DiskKind{"persistent": client.DisksPersistent, "ephemeral": client.DisksEphemeral}[disks]
			if cmdflag.Changed(cmd, "disks") && change.Disks == client.DisksUnspecified {
				return cmdenv.Usagef("invalid --disks %q: must be persistent or ephemeral", disks)
			}
			h, err := changeSelfHealing(cmd.Context(), env, change)
			if err == nil {
				warnAboutSettings(env, h)
			}
			return err
		},
	}
	cmd.Flags().DurationVar(&change.Delay, "delay", 0,
		"how long a member must be dead before it is replaced or removed, from 10s to 30d (initially 30m)")
	cmd.Flags().IntVar(&change.MaxPerDay, "max-per-day", 0,
		"maximum number of replacements and removals in 24 hours, from 1 to 24 (initially 3)")
	cmd.Flags().StringVar(&disks, "disks", "", "whether the nodes' disks are persistent or ephemeral (initially persistent)")
	return cmd
}

func selfHealingOffCommand(env *cmdenv.Env) *cobra.Command {
	return &cobra.Command{
		Use:   "off",
		Short: "Turn self-healing off",
		Long: `Turn self-healing off. Its other settings are kept. A rebalance that has begun continues; to stop it,
run starling cluster abort.`,
		Example: `  starling cluster self-healing off`,
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			_, err := changeSelfHealing(cmd.Context(), env, client.SelfHealingChange{Off: true})
			return err
		},
	}
}

func selfHealingSuspendCommand(env *cmdenv.Env) *cobra.Command {
	return &cobra.Command{
		Use:   "suspend DURATION",
		Short: "Suspend self-healing for maintenance",
		Long: `Suspend self-healing for DURATION, at most 30d, in place of any current suspension. A rebalance that has
begun continues. The time for which a member is dead keeps counting, so self-healing can act as soon as
the suspension ends. The exit code is 7 if self-healing is off.`,
		Example: `  starling cluster self-healing suspend 4h`,
		Args:    cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			duration, err := timespan.Parse(args[0])
			if err != nil || duration <= 0 {
				return cmdenv.Usagef("invalid duration %q: must be positive and have a unit, such as 4h or 2d", args[0])
			}
			_, err = changeSelfHealing(cmd.Context(), env, client.SelfHealingChange{Suspend: duration})
			return err
		},
	}
}

func selfHealingResumeCommand(env *cmdenv.Env) *cobra.Command {
	return &cobra.Command{
		Use:     "resume",
		Short:   "End a suspension of self-healing",
		Long:    `End a suspension of self-healing early. The command does not turn self-healing on.`,
		Example: `  starling cluster self-healing resume`,
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			_, err := changeSelfHealing(cmd.Context(), env, client.SelfHealingChange{Resume: true})
			return err
		},
	}
}

// changeSelfHealing makes a change, and prints and returns the result.
func changeSelfHealing(
	ctx context.Context, env *cmdenv.Env, change client.SelfHealingChange,
) (h *client.SelfHealing, err error) {
	err = env.WithClient(ctx, func(c *client.Client) (err error) {
		if h, err = c.SetSelfHealing(ctx, change); err != nil {
			return err
		}
		if change.On {
			defer warnAboutForecast(ctx, env, c, h)
		}
		return showSelfHealing(env, h)
	})
	return h, err
}

// warnAboutForecast warns if self-healing is on but could not act. The command has done its work, so a
// failure is only noted.
func warnAboutForecast(ctx context.Context, env *cmdenv.Env, c *client.Client, h *client.SelfHealing) {
	if !h.On {
		return
	}
	forecast, err := c.ForecastSelfHealing(ctx)
	if err != nil {
		env.FlushNotef("Note: it is not known whether self-healing could act: %v", err)
	}
	for _, o := range humanize.HealingObstacles(h, forecast) {
		env.FlushNotef("Warning: %s. For advice, run starling doctor.", o.Text)
	}
}

func showSelfHealing(env *cmdenv.Env, h *client.SelfHealing) error {
	switch env.Output {
	case cmdenv.JSON:
		return env.WriteJSON(h)
	case cmdenv.Raw:
		fmt.Fprintln(env.Stdout, h.State)
		return nil
	}
	line := func(name string, value any) { fmt.Fprintf(env.Stdout, "%-17s %v\n", name, value) }
	state := h.State.String()
	if h.On {
		state = "on, " + state
	}
	if h.Detail != "" {
		state += ": " + humanize.Printable([]byte(h.Detail))
	}
	line("self-healing", state)
	if h.Remedy != "" {
		line("remedy", humanize.Printable([]byte(h.Remedy)))
	}
	if !h.SuspendedUntil.IsZero() {
		line("suspended until", humanize.Time(h.SuspendedUntil))
	}
	line("delay", h.Delay)
	line("actions in 24h", fmt.Sprintf("%d of at most %d", h.ActionsLastDay, h.MaxPerDay))
	if h.Disks != client.DisksUnspecified {
		line("disks", h.Disks)
	}
	if len(h.Dead) > 0 {
		line("dead members", strings.Join(humanize.PrintableNames(h.Dead), ", "))
	}
	if len(h.BlockingBuckets) > 0 {
		line("blocking buckets", strings.Join(humanize.PrintableNames(h.BlockingBuckets), ", "))
	}
	if len(h.ExpendableBuckets) > 0 {
		line("expendable", strings.Join(humanize.PrintableNames(h.ExpendableBuckets), ", "))
	}
	return nil
}

func warnAboutSettings(env *cmdenv.Env, h *client.SelfHealing) {
	if len(h.BlockingBuckets) > 0 {
		env.FlushNotef("Warning: self-healing cannot replace or remove a node that holds data of a bucket whose default "+
			"R or W is met by one replica: %s. To change that, see starling bucket alter --help "+
			"or starling cluster self-healing expendable --help.",
			strings.Join(humanize.PrintableNames(h.BlockingBuckets), ", "))
	}
	if h.Delay < minSafeHealingDelay {
		env.FlushNotef("Warning: with a delay of %v, a reboot or a rolling restart can get a node removed. "+
			"Run starling cluster self-healing suspend before such work.", h.Delay)
	}
}

// automaticRebalance returns the event that began the rebalance in progress, if self-healing began it.
func automaticRebalance(r *client.RingDescription) (e client.RingEvent, found bool) {
	if !r.Moving || len(r.History) == 0 {
		return e, false
	}
	e = r.History[len(r.History)-1]
	return e, e.Automatic
}

// showRingActivity prints what self-healing is waiting for or doing, and what blocks a rebalance.
func showRingActivity(ctx context.Context, env *cmdenv.Env, c *client.Client) {
	s, err := c.Status(ctx)
	if err != nil {
		return // the notes are optional
	}
	for _, note := range humanize.RingNotes(s) {
		fmt.Fprintf(env.Stdout, "\nNote: %s\n", note)
	}
}

// noteAbortedSelfHealing explains what follows if the given epoch aborted a rebalance of self-healing.
func noteAbortedSelfHealing(ctx context.Context, env *cmdenv.Env, c *client.Client, epoch uint64) {
	r, err := c.DescribeRing(ctx)
	if err != nil {
		return // the note is optional, and the abort itself has succeeded
	}
	at := slices.IndexFunc(r.History, func(e client.RingEvent) bool { return e.Epoch == epoch-1 && e.Automatic })
	if at < 0 {
		return
	}
	if added := r.History[at].Added; len(r.History[at].Removed) == 0 {
		env.Notef("Self-healing had begun this rebalance, and does not repeat it. To add %s later, run starling cluster join.",
			strings.Join(humanize.PrintableNames(added), ", "))
		return
	}
	env.Notef("Self-healing had begun this rebalance, and tries again after its delay unless it is suspended or off " +
		"(starling cluster self-healing suspend DURATION).")
}
