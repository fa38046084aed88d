//go:build unix

package chaos

import (
	"context"
	"fmt"
	"slices"
	"testing"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/test/long"
)

// TestShippedClusterHealsWipedVolumes deletes the volumes of two nodes in turn, starting with the bootstrap
// node. Each node must replace its former self without a command, and no write may be lost.
func TestShippedClusterHealsWipedVolumes(t *testing.T) {
	long.Test(t)
	requireEngine(t)
	s := startComposeFixture(t)
	s.writeItems("before", 40)
	_, err := s.runCLI("cluster", "self-healing", "on", "--delay", "30s", "--disks", "ephemeral")
	s.must(err)
	for _, i := range []int{0, 4} {
		former := s.memberID(i)
		s.docker("rm", "-f", s.containerIDs[i])
		s.docker("volume", "rm", s.name+"_"+nodeName(i))
		s.containerIDs, err = s.up()
		s.must(err)
		s.writeItems("without-"+nodeName(i), 40)
		s.awaitReplacement(former)
		s.eventually("all replicas are equal", func(context.Context) error {
			_, err := s.runCLI("verify")
			return err
		})
		s.readFromAllOwners()
		s.logStep(nodeName(i) + " replaced")
	}
}

func (s *composeFixture) memberID(i int) client.NodeID {
	s.Helper()
	r, err := s.client.DescribeRing(s.Context())
	s.must(err)
	return r.Members[slices.IndexFunc(r.Members, func(m client.RingMember) bool { return m.Name == nodeName(i) })].ID
}

// awaitReplacement waits until all nodes are members again, without the former member, and have their data.
func (s *composeFixture) awaitReplacement(former client.NodeID) {
	s.Helper()
	await := func(what string, done func(*client.Status) bool) {
		s.Helper()
		s.eventually(what, func(ctx context.Context) error {
			status, err := s.client.Status(ctx)
			if err != nil || status.SelfHealing != nil && done(status) {
				return err
			}
			return fmt.Errorf("self-healing: %+v, partitions: %+v", status.SelfHealing, status.PartitionHealth)
		})
	}
	await("the rebalance has begun", func(status *client.Status) bool {
		return status.SelfHealing.State == client.SelfHealingActive || !hasMember(status, former)
	})
	await("the new node has its data", func(status *client.Status) bool {
		nonmember := func(n client.NodeStatus) bool { return !n.Member }
		return !hasMember(status, former) && status.PartitionHealth.UnderReplicated == 0 &&
			len(slices.DeleteFunc(status.Nodes, nonmember)) == numComposeNodes
	})
}

func hasMember(s *client.Status, id client.NodeID) bool {
	return slices.ContainsFunc(s.Nodes, func(n client.NodeStatus) bool { return n.Member && n.ID == id })
}
