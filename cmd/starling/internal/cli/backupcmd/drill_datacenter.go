package backupcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/internal/tools/humanize"
	"github.com/starling-db/starling/ring"
)

// datacenterDrill describes who takes part in the drill of a datacenter's failure.
type datacenterDrill struct {
	// ids, names and addrs describe the nodes that fail.
	ids          []client.NodeID
	names, addrs []string
	// survivor is the datacenter that receives the drill's requests, at survivorAddrs.
	survivor      string
	survivorAddrs []string
	// bucket holds the settings of the temporary bucket.
	bucket client.Bucket
	// keepsMajority is true if the other datacenters have a majority of the members.
	keepsMajority bool
}

// planDatacenterDrill plans the failure of a datacenter. The requests go to the datacenter local if
// it survives.
func planDatacenterDrill(r *client.Ring, failing, local string) (*datacenterDrill, error) {
	if r.Epoch == nil {
		return nil, fmt.Errorf("%w: the cluster is not bootstrapped", client.ErrDrill)
	}
	all := r.Epoch.Base.Datacenters()
	others := slices.DeleteFunc(slices.Clone(all), func(name string) bool { return name == failing })
	if len(others) == len(all) {
		return nil, cmdenv.UnknownDatacenter(failing, all)
	}
	if len(others) == 0 {
		return nil, fmt.Errorf("%w: the cluster has only one datacenter", client.ErrDrill)
	}
	p := &datacenterDrill{survivor: others[0]}
	if slices.Contains(others, local) {
		p.survivor = local
	}
	byName := func(a, b client.RingNode) int { return cmp.Compare(a.Name, b.Name) }
	for _, n := range slices.SortedFunc(slices.Values(r.Nodes), byName) {
		switch datacenter, member := r.Epoch.DatacenterOf(n.ID); {
		case member && datacenter == failing:
			p.ids = append(p.ids, n.ID)
			p.names = append(p.names, n.Name)
			p.addrs = append(p.addrs, n.ClientAddr)
		case member && datacenter == p.survivor:
			p.survivorAddrs = append(p.survivorAddrs, n.ClientAddr)
		}
	}
	members := len(r.Epoch.Base.Members())
	p.keepsMajority = 2*len(p.ids) < members
	p.bucket = drillBucket(r, failing, p.survivor)
	return p, nil
}

// drillBucket returns the settings of the temporary bucket, which has three replicas per datacenter if
// possible. More than ring.MaxReplicas need a placement. A new one would change the ring, so the drill
// borrows the largest that exists.
func drillBucket(r *client.Ring, failing, survivor string) client.Bucket {
	layout := r.Epoch.Base
	group := min(len(layout.Members()), 3*len(layout.Datacenters()), ring.MaxReplicas)
	out := client.Bucket{N: group, R: client.LocalQuorum, W: client.LocalQuorum}
	for _, b := range r.Buckets {
		if b.N <= max(out.N, ring.MaxReplicas) || b.Datacenters[failing] == 0 || b.Datacenters[survivor] == 0 {
			continue
		}
		fitting := make(ring.Centers)
		for name, n := range b.Datacenters {
			fitting[name] = uint32(min(n, layout.NodesIn(name)))
		}
		if shared, exists := r.Epoch.SharedGroup(fitting); exists && fitting.Replicas() == b.N {
			out.N, out.Datacenters, group = b.N, b.Datacenters, shared
		}
	}
	if r.Epoch.HasQuorumWithout(failing, group, ring.Majority) {
		out.R, out.W = client.Quorum, client.Quorum
	}
	return out
}

// failDatacenter runs the drill for all nodes of a datacenter. It injects no fault unless every one
// of them has passed a dry run.
func (d *failoverDrill) failDatacenter(ctx context.Context, datacenter string, acceptOutage bool) error {
	r, err := d.c.Ring(ctx)
	if err != nil {
		return err
	}
	p, err := planDatacenterDrill(r, datacenter, d.env.Datacenter())
	if err != nil {
		return err
	}
	fault := client.DatacenterFault{
		Datacenter: datacenter, How: d.report.How, Length: d.report.Length, AcceptOutage: acceptOutage, DryRun: true,
	}
	unavailable, err := p.disturbAll(ctx, d.env, fault)
	if err != nil {
		return err
	}
	p.announceOutage(d.env, unavailable)
	if len(unavailable) > 0 && !acceptOutage {
		return fmt.Errorf("%w: %s would have no quorum; add --accept-outage to run the drill anyway",
			client.ErrDrill, humanize.Plural(len(unavailable), "bucket", "buckets"))
	}
	d.report.Node = strings.Join(p.names, ",")
	d.report.Datacenter = datacenter
	d.report.Level = p.bucket.W.String()
	d.report.UnavailableBuckets = len(unavailable)

	d.c, err = d.env.ConnectFrom(ctx, p.survivor, p.survivorAddrs...)
	if err != nil {
		return err
	}
	defer func() { _ = d.c.Close() }() // Close never fails
	fault.DryRun = false
	return d.measure(ctx, p.bucket, func() error {
		if _, err := p.disturbAll(ctx, d.env, fault); err != nil {
			return fmt.Errorf("the fault may have started on only some nodes: %w", err)
		}
		return d.awaitRecovery(ctx, p.ids, p.survivorAddrs)
	})
}

// disturbAll sends the fault to all failing nodes at once, and returns the buckets without a quorum.
func (p *datacenterDrill) disturbAll(ctx context.Context, env *cmdenv.Env, f client.DatacenterFault) ([]string, error) {
	buckets := make([][]string, len(p.addrs))
	errs := make([]error, len(p.addrs))
	var wg sync.WaitGroup
	for i, addr := range p.addrs {
		wg.Go(func() {
			c, err := env.ConnectFrom(ctx, f.Datacenter, addr)
			if err == nil {
				buckets[i], err = c.DisturbDatacenter(ctx, f)
				err = errors.Join(err, c.Close())
			}
			if err != nil {
				errs[i] = fmt.Errorf("%s: %w", p.names[i], err)
			}
		})
	}
	wg.Wait()
	unavailable := slices.Concat(buckets...)
	slices.Sort(unavailable)
	return slices.Compact(unavailable), cmp.Or(errs...)
}

func (p *datacenterDrill) announceOutage(env *cmdenv.Env, unavailable []string) {
	if len(unavailable) == 0 {
		env.Notef("Every bucket keeps its quorum during the fault.")
	} else {
		env.Notef("These buckets have no quorum for some or all items during the fault:")
	}
	for _, name := range unavailable {
		env.Notef("  %s", humanize.Printable([]byte(name)))
	}
	if !p.keepsMajority {
		env.Notef("Buckets and the topology cannot be changed during the fault, because no majority of the members remains.")
	}
}
