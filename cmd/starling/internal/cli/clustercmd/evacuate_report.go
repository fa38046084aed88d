package clustercmd

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/cmd/starling/internal/cli/render"
	"github.com/starling-db/starling/internal/encoding/shellquote"
	"github.com/starling-db/starling/internal/tools/humanize"
)

func printEvacuation(env *cmdenv.Env, p *evacuation) {
	if !p.done {
		fmt.Fprintf(env.Stdout, "Nodes to remove: %s\nSurvivors: %s\n",
			cmp.Or(strings.Join(nodeNames(p.lost), ", "), "none"), strings.Join(p.runningSurvivors(), ", "))
		if len(p.down) > 0 {
			fmt.Fprintf(env.Stdout, "Down: %s (the table assumes that they return)\n", strings.Join(p.down, ", "))
		}
		fmt.Fprintln(env.Stdout)
		t := render.NewTable("BUCKET", "REPLICAS", "AFTER", "MAY LOSE")
		for _, b := range p.buckets {
			after := "needs --to"
			if b.nextN > 0 {
				after = replicasArgument(b.nextN, b.nextDatacenters)
			}
			t.Add(humanize.Printable([]byte(b.Name)), replicasArgument(b.N, b.Datacenters), after, b.describeLoss())
		}
		t.Write(env.Stdout, nil)
		fmt.Fprintf(env.Stdout, "\nTo fail back, start the nodes with empty data directories and run:\n  %s\n",
			strings.Join(p.failback(), "\n  "))
	}
	for _, w := range p.warnings() {
		env.FlushNotef("Warning: %s.", w)
	}
}

func printEvacuationOutcome(env *cmdenv.Env, p *evacuation) {
	if p.done {
		for _, name := range p.datacenters {
			env.FlushNotef("Datacenter %q is evacuated. starling cluster history shows the earlier replica counts.", name)
		}
		printAftermath(env, p.aftermath)
		return
	}
	if err := p.check(); err != nil {
		env.FlushNotef("Note: %v.", err)
	}
	flags := []string{"--apply"}
	for _, f := range p.requiredFlags() {
		flags = append(flags, f.name)
		if f.name == "--to" {
			flags = append(flags, cmp.Or(p.destination, "DATACENTER"))
		}
	}
	env.FlushNotef("Nothing has changed. To evacuate, run: %s",
		shellquote.Command("starling cluster evacuate", p.datacenters, flags...))
}

// replicasArgument formats a placement as starling cluster replicas accepts it.
func replicasArgument(n int, datacenters client.Datacenters) string {
	if len(datacenters) == 0 {
		return strconv.Itoa(n)
	}
	return datacenters.String()
}

func (b evacuatedBucket) describeLoss() string {
	writes := "writes"
	switch b.loss {
	case lossNone:
		return "nothing"
	case lossPartitions:
		if b.lostPartitions == b.partitions {
			return "all items"
		}
		return fmt.Sprintf("all items in %d of %d partitions, and recent writes", b.lostPartitions, b.partitions)
	case lossWeak:
		writes = "weak writes"
	}
	if b.bound.SafeBefore.IsZero() {
		return fmt.Sprintf("%s of any age (%s)", writes, cmp.Or(b.bound.Reason, "no bound is known"))
	}
	return writes + " since " + humanize.Time(b.bound.SafeBefore)
}

func (p *evacuation) warnings() (out []string) {
	if slices.ContainsFunc(p.buckets, func(b evacuatedBucket) bool { return b.loss == lossWeak }) {
		out = append(out, "weak writes are those that counted a fallback (a sloppy quorum) or used a level below the bucket's W")
	}
	if slices.ContainsFunc(p.buckets, func(b evacuatedBucket) bool {
		return b.Conflict == client.ConflictLinearizable && b.loss != lossNone
	}) {
		out = append(out, "linearizable buckets may lose writes, so a lease can be granted twice and a transaction can survive in part")
	}
	if p.abortsRebalance {
		out = append(out, "the evacuation aborts the rebalance in progress")
	}
	for _, c := range p.discarded {
		out = append(out, fmt.Sprintf("the evacuation discards the staged change %q", humanize.RingChange(c)))
	}
	for _, b := range p.buckets {
		if b.levels != (client.BucketChange{}) {
			out = append(out, fmt.Sprintf("bucket %q gets R=%v and W=%v", b.Name, cmp.Or(b.levels.R, b.R), cmp.Or(b.levels.W, b.W)))
		}
		if b.oversized {
			out = append(out, fmt.Sprintf("bucket %q keeps N=%d, because no more buckets can be resized; "+
				"if it then has no quorum, set its R and W to each_quorum (starling bucket alter)", b.Name, b.N))
		}
	}
	return append(out, p.toleranceWarnings()...)
}

// toleranceWarnings describes what the next node failure would stop.
func (p *evacuation) toleranceWarnings() (out []string) {
	var fragile []string
	for _, b := range p.buckets {
		if b.nextN > 0 && !b.toleratesFailure(len(p.survivors)) {
			fragile = append(fragile, b.Name)
		}
	}
	if len(fragile) > 0 {
		buckets := fmt.Sprintf("bucket %q", fragile[0])
		if len(fragile) > 1 {
			buckets = fmt.Sprintf("%d buckets, such as %q", len(fragile), fragile[0])
		}
		out = append(out, "after the evacuation, one more node failure will stop reads or writes of "+buckets+
			"; add nodes and replicas, or lower R and W")
	}
	if len(p.survivors) <= 2 {
		out = append(out, "after the evacuation, one more node failure will leave no majority of the members, "+
			"which bucket creation and topology changes require")
	}
	return out
}

// failback returns the commands that undo the evacuation once the datacenter has empty nodes.
func (p *evacuation) failback() (commands []string) {
	if len(p.changes()) == 0 {
		return nil
	}
	for _, n := range p.lost {
		member, _ := p.layout.Member(n.ID)
		commands = append(commands, shellquote.Command("starling cluster join", []string{n.Name},
			"--zone", member.Zone, "--weight", strconv.Itoa(int(member.Weight))))
	}
	var afterward []string
	for _, b := range p.buckets {
		if b.resized() && max(b.R, b.W) > 0 {
			// The cluster refuses to raise N if fixed counts would stop overlapping.
			commands = append(commands, alterLevelsCommand(b.Name, client.Quorum, client.Quorum))
			afterward = append(afterward, alterLevelsCommand(b.Name, b.R, b.W))
		}
	}
	for _, b := range p.resizes() {
		commands = append(commands,
			shellquote.Command("starling cluster replicas", []string{b.Name, replicasArgument(b.N, b.Datacenters)}))
	}
	return slices.Concat(commands, []string{"starling cluster apply"}, afterward)
}

func alterLevelsCommand(bucket string, r, w client.Level) string {
	return shellquote.Command("starling bucket alter", []string{bucket}, "-r", r.String(), "-w", w.String())
}

func evacuationJSON(p *evacuation) map[string]any {
	var requires []string
	for _, f := range p.requiredFlags() {
		requires = append(requires, f.name)
	}
	var buckets []map[string]any
	for _, b := range p.buckets {
		fields := map[string]any{
			"name": b.Name, "n_before": b.N, "datacenters_before": b.Datacenters, "n": b.nextN,
			"datacenters": b.nextDatacenters, "loss": b.loss, "lost_partitions": b.lostPartitions,
		}
		if !b.bound.SafeBefore.IsZero() && b.loss != lossPartitions {
			fields["safe_before"] = b.bound.SafeBefore
		}
		buckets = append(buckets, fields)
	}
	return map[string]any{
		"datacenter": strings.Join(p.datacenters, ","), "done": p.done,
		"nodes": nodeNames(p.lost), "survivors": p.runningSurvivors(),
		"reachable": p.reachable, "down": p.down, "requires": requires, "buckets": buckets,
		"warnings": append(p.warnings(), p.aftermath.warnings...), "failback": p.failback(),
		"restore": p.aftermath.commands(),
	}
}
