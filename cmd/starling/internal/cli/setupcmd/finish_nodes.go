package setupcmd

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/internal/tools/humanize"
)

const (
	probeTimeout        = 5 * time.Second
	maxConcurrentProbes = 32
)

// probe is what a machine says about itself. Before the cluster has formed, no other node knows why it is missing.
type probe struct {
	machine
	err       error
	self      client.NodeStatus
	known     []client.NodeStatus     // the nodes that it has heard of
	clusterID []byte                  // empty until the node begins to join
	ring      *client.RingDescription // nil unless the node is a member that is ready
}

func (f *finisher) probeAll(ctx context.Context) []probe {
	probes := make([]probe, len(f.plan.Machines))
	var group errgroup.Group
	group.SetLimit(maxConcurrentProbes)
	for i, m := range f.plan.Machines {
		group.Go(func() error {
			probes[i].machine = m
			probes[i].err = probes[i].ask(ctx, f.env)
			return nil
		})
	}
	_ = group.Wait() // each probe has its own error
	return probes
}

func (p *probe) ask(ctx context.Context, env *cmdenv.Env) (err error) {
	ctx, cancel := context.WithTimeout(ctx, max(probeTimeout, env.Timeout))
	defer cancel()
	c, err := env.ConnectFrom(ctx, "", p.addr(clientPort))
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, c.Close()) }()
	s, err := c.Status(ctx, client.LocalOnly())
	if err != nil {
		return err
	}
	i := slices.IndexFunc(s.Nodes, func(n client.NodeStatus) bool { return n.ID == s.Node })
	if i < 0 {
		return errors.New("the node is still starting")
	}
	if p.self, p.known, p.clusterID = s.Nodes[i], s.Nodes, s.ClusterID; p.self.Name != p.Name {
		return fmt.Errorf("the node %s answered instead", p.self.Name)
	}
	if p.self.Member && p.self.Ready {
		p.ring, err = c.DescribeRing(ctx)
	}
	return err
}

// roster sorts the machines by what --finish does about them.
type roster struct {
	clusterID []byte
	// waits says what is missing, in one sentence for each machine. The other fields count only if it is empty.
	waits   []string
	members []machine
	// joining are running nodes that are not members. removed were members, and are not running.
	joining, removed []machine
	// unknown are the nodes of the cluster that the plan lacks.
	unknown []client.NodeStatus
}

// takeRoster returns an error if waiting cannot help.
func takeRoster(probes []probe) (r roster, _ error) {
	ring, alive := &client.RingDescription{}, map[client.NodeID]bool{}
	var first probe
	for _, p := range probes {
		if p.err != nil || p.ring == nil {
			continue
		}
		if r.clusterID == nil {
			first, r.clusterID = p, p.clusterID
		} else if !bytes.Equal(r.clusterID, p.clusterID) {
			return r, fmt.Errorf("%s and %s are members of different clusters (%x and %x); one of them has the data directory "+
				"of an earlier cluster", first.Name, p.Name, first.clusterID, p.clusterID)
		}
		if p.ring.Epoch >= ring.Epoch {
			ring = p.ring
			r.unknown = slices.DeleteFunc(slices.Clone(p.known), func(n client.NodeStatus) bool {
				return slices.ContainsFunc(probes, func(planned probe) bool { return planned.Name == n.Name })
			})
		}
		for _, n := range p.known {
			alive[n.ID] = alive[n.ID] || n.Liveness == client.Alive
		}
	}
	for _, p := range probes {
		if problem := r.add(p, ring, alive[p.self.ID]); problem != "" {
			r.waits = append(r.waits, p.Name+": "+problem)
		}
	}
	if ring.Moving && len(r.waits) == 0 {
		r.waits = append(r.waits, "a rebalance; for its progress, run starling cluster status")
	}
	return r, nil
}

// add adds a machine to the roster, or returns why --finish must wait for it. isSeen is true if a member sees the
// node as alive.
func (r *roster) add(p probe, ring *client.RingDescription, isSeen bool) (problem string) {
	isMemberName := slices.ContainsFunc(ring.Members, func(m client.RingMember) bool { return m.Name == p.Name && !m.Departing })
	_, wasRemoved := ring.LastRemoval(p.Name)
	reason := humanize.Printable([]byte(p.self.Reason))
	switch {
	case p.err != nil && wasRemoved && !isMemberName:
		r.removed = append(r.removed, p.machine)
	case p.err != nil:
		return fmt.Sprintf("no answer from %s (%s); check systemctl status starling there, and that a firewall "+
			"allows the ports 7400 to 7404", p.addr(clientPort), connectionProblem(p.err))
	case p.ring != nil && isMemberName:
		r.members = append(r.members, p.machine)
	case p.self.Member || !isSeen:
		return "the node is not ready: " + reason
	case isMemberName:
		return "the node has a member's name, but not its data; if that data is lost, run starling cluster replace " +
			p.Name + " && starling cluster apply"
	case !p.Spare:
		r.joining = append(r.joining, p.machine)
	}
	return ""
}

// connectionProblem returns the cause of a failed probe, without the details that change between attempts.
func connectionProblem(err error) string {
	if e, ok := errors.AsType[*client.Error](err); ok {
		return humanize.Printable([]byte(e.Message))
	}
	return humanize.Printable([]byte(err.Error()))
}
