package repaircmd

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/cmd/starling/internal/cli/render"
	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/internal/tools/humanize"
)

// compareTimeout is the default time limit for comparing one pair of nodes. A comparison fails by
// itself when its bytes stop moving, so this is only a backstop. --timeout overrides it.
const compareTimeout = 24 * time.Hour

// recheckDelay is how long "starling verify" waits before it compares differing replicas again, so
// that writes that were in flight during the first comparison can reach all replicas.
const recheckDelay = 2 * time.Second

// scopeFlags holds the flags that restrict repair and verify to some partitions or to one node.
type scopeFlags struct {
	partitions []int
	node       string
}

func (c *scopeFlags) register(cmd *cobra.Command) {
	cmd.Flags().IntSliceVar(&c.partitions, "partition", nil, "compare only these partitions")
	cmd.Flags().StringVar(&c.node, "node", "", "compare only the partitions that this node owns")
}

func verifyCommand(env *cmdenv.Env) *cobra.Command {
	var f scopeFlags
	cmd := &cobra.Command{
		Use:   "verify [BUCKET]",
		Short: "Check that replicas are consistent, without repairing them",
		Long: `Run a read-only anti-entropy check: compare the Merkle trees of all replicas, for one bucket or for
all buckets, and list the items whose replicas differ. Differences are checked again after two
seconds, so that writes in flight are not reported. To fix differences, run starling repair.

The exit code is 9 if replicas differ, and 1 if some nodes could not be compared.`,
		Example: `  starling verify
  starling verify carts
  starling verify -o json`,
		Args: cobra.MaximumNArgs(1),
		RunE: env.ClientRunE(func(ctx context.Context, c *client.Client, args []string) error {
			scope, err := buildCompareScope(ctx, c, &f, args)
			if err != nil {
				return err
			}
			pairs, err := comparePairs(ctx, env, c, &f, scope)
			if err != nil {
				return err
			}
			return recheckAndShowDifferences(ctx, env, c, scope, pairs)
		}),
	}
	f.register(cmd)
	return cmd
}

// nodePair holds two nodes and the result of comparing them.
type nodePair struct {
	node, peer client.NodeStatus
	result     *client.Comparison
	err        error
}

// buildCompareScope returns the bucket and partitions that "starling verify" compares. The scope
// has Look set, which makes the comparison read-only.
func buildCompareScope(
	ctx context.Context, c *client.Client, f *scopeFlags, args []string,
) (client.CompareScope, error) {
	scope := client.CompareScope{Partitions: f.partitions, Look: true}
	if len(args) == 0 {
		return scope, nil
	}
	b, err := cmdenv.FindBucket(ctx, c, args[0])
	switch {
	case err != nil:
		return scope, err
	case b == nil:
		return scope, fmt.Errorf("%w %q", client.ErrUnknownBucket, args[0])
	}
	scope.Bucket = b.ID
	return scope, nil
}

// validateAndListMembers validates --node and --partition, and returns the members sorted by ID.
func (f *scopeFlags) validateAndListMembers(ctx context.Context, c *client.Client) ([]client.NodeStatus, error) {
	status, err := c.Status(ctx, client.LocalOnly())
	if err != nil {
		return nil, err
	}
	members := slices.DeleteFunc(status.Nodes, func(n client.NodeStatus) bool { return !n.Member })
	slices.SortFunc(members, func(a, b client.NodeStatus) int { return bytes.Compare(a.ID[:], b.ID[:]) })
	if f.node != "" && !slices.ContainsFunc(members, func(n client.NodeStatus) bool { return n.Name == f.node }) {
		return nil, cmdenv.Usagef("--node %s: no cluster member has this name", f.node)
	}
	for _, p := range f.partitions {
		if p < 0 || p >= status.Partitions {
			return nil, cmdenv.Usagef("invalid --partition %d: must be 0 to %d", p, status.Partitions-1)
		}
	}
	return members, nil
}

// comparePairs compares the replicas of each pair of members, one pair at a time. With --node, it
// compares only the pairs that include that node.
func comparePairs(
	ctx context.Context, env *cmdenv.Env, c *client.Client, f *scopeFlags, scope client.CompareScope,
) ([]*nodePair, error) {
	members, err := f.validateAndListMembers(ctx, c)
	if err != nil {
		return nil, err
	}
	var pairs []*nodePair
	for i, node := range members {
		for _, peer := range members[i+1:] {
			if f.node == "" || node.Name == f.node || peer.Name == f.node {
				pairs = append(pairs, &nodePair{node: node, peer: peer})
			}
		}
	}
	bar := env.NewProgress("comparing", int64(len(pairs)), false)
	defer bar.Finish()
	items := 0
	for i, p := range pairs {
		if err := comparePair(ctx, env, c, p, scope); err != nil {
			return nil, err
		}
		if p.result != nil {
			items += int(p.result.Items)
		}
		bar.SetRows(int64(i+1), items)
	}
	return pairs, nil
}

// comparePair compares one pair of nodes and stores the outcome in p.result and p.err. It returns
// an error only if ctx is done.
func comparePair(ctx context.Context, env *cmdenv.Env, c *client.Client, p *nodePair, scope client.CompareScope) error {
	p.result, p.err = c.Compare(ctx, p.node.ID, p.peer.ID, scope, client.Timeout(cmp.Or(env.Timeout, compareTimeout)))
	return ctx.Err()
}

// jsonComparison is the JSON form of the result of repairing or verifying one pair of nodes.
type jsonComparison struct {
	Node               string `json:"node"`
	Peer               string `json:"with"`
	Error              string `json:"error,omitempty"`
	Partitions         uint64 `json:"partitions"`
	PartitionsDiffered uint64 `json:"partitions_differed"`
	ItemsCompared      uint64 `json:"items_compared"`
	// ReplicasRepaired counts the item replicas that were updated, and RepairsRejected counts the
	// repairs that either node refused. BytesTransferred is the size of the transferred items.
	ReplicasRepaired uint64 `json:"copies_mended"`
	RepairsRejected  uint64 `json:"copies_refused"`
	BytesTransferred uint64 `json:"bytes"`
	// DifferingItems counts the items whose replicas differ, and DifferingKeys lists up to 100 of
	// them. Only "starling verify" sets these fields.
	DifferingItems uint64    `json:"items_unlike"`
	DifferingKeys  []jsonKey `json:"unlike,omitempty"`
}

type jsonKey struct {
	Bucket    string `json:"bucket"`
	Partition []byte `json:"partition_key"`
	Sort      []byte `json:"sort_key,omitempty"`
}

func (p *nodePair) jsonResult() jsonComparison {
	out := jsonComparison{Node: p.node.Name, Peer: p.peer.Name}
	if p.err != nil {
		out.Error = p.err.Error()
		return out
	}
	d := p.result
	out.Partitions, out.PartitionsDiffered, out.ItemsCompared = d.Partitions, d.PartitionsDiffered, d.Items
	out.ReplicasRepaired, out.RepairsRejected, out.BytesTransferred, out.DifferingItems =
		d.Fetched+d.Pushed, d.Refused, d.Bytes, d.Unlike
	for _, k := range d.Keys {
		out.DifferingKeys = append(out.DifferingKeys, jsonKey{k.Bucket, k.Key.Partition, k.Key.Sort})
	}
	return out
}

// reportFailedPairs prints the pairs that could not be compared and returns an error if there are
// any.
func reportFailedPairs(env *cmdenv.Env, pairs []*nodePair) error {
	failed := false
	for _, p := range pairs {
		if p.err != nil {
			failed = true
			env.Notef("Failed to compare %s with %s: %v", p.node.Name, p.peer.Name, p.err)
		}
	}
	if failed {
		return &cmdenv.SilentError{Code: cmdenv.ExitFailed}
	}
	return nil
}

// recheckAndShowDifferences waits for recheckDelay, repeats the comparison of each pair that
// differed, and prints the differences that remain.
func recheckAndShowDifferences(
	ctx context.Context, env *cmdenv.Env, c *client.Client, scope client.CompareScope, pairs []*nodePair,
) error {
	var differing []*nodePair
	for _, p := range pairs {
		if p.err == nil && p.result.Unlike > 0 {
			differing = append(differing, p)
		}
	}
	if len(differing) > 0 && !workers.Sleep(ctx, recheckDelay) {
		return ctx.Err()
	}
	found := false
	for _, p := range differing {
		if err := comparePair(ctx, env, c, p, scope); err != nil {
			return err
		}
		found = found || p.err == nil && p.result.Unlike > 0
	}
	if env.Output == cmdenv.JSON {
		out := make([]jsonComparison, len(pairs))
		for i, p := range pairs {
			out[i] = p.jsonResult()
		}
		if err := env.WriteJSON(out); err != nil {
			return err
		}
	} else {
		writeDifferences(env, pairs)
	}
	if err := reportFailedPairs(env, pairs); err != nil && !found {
		return err
	}
	if found {
		return &cmdenv.SilentError{Code: cmdenv.ExitCheckFailed}
	}
	return nil
}

func writeDifferences(env *cmdenv.Env, pairs []*nodePair) {
	compared, partitions := 0, uint64(0)
	t := render.NewTable("NODE", "PEER", "BUCKET", "PARTITION KEY", "SORT KEY")
	rows, more := 0, uint64(0)
	for _, p := range pairs {
		if p.err != nil {
			continue
		}
		compared++
		partitions += p.result.Partitions
		for _, k := range p.result.Keys {
			t.Add(p.node.Name, p.peer.Name, k.Bucket, humanize.Printable(k.Key.Partition),
				humanize.Printable(k.Key.Sort))
			rows++
		}
		more += p.result.Unlike - uint64(len(p.result.Keys))
	}
	if rows > 0 {
		t.Write(env.Stdout, nil)
		if more > 0 {
			fmt.Fprintf(env.Stdout, "and %d more\n", more)
		}
		return
	}
	if compared == 0 && len(pairs) > 0 {
		fmt.Fprintln(env.Stdout, "no pair of nodes could be compared")
		return
	}
	fmt.Fprintf(env.Stdout, "no differences found in %s (%d shared partitions)\n",
		humanize.Plural(compared, "pair of nodes", "pairs of nodes"), partitions)
}
