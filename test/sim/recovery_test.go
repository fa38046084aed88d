package sim

import (
	"errors"
	"fmt"
	"iter"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/testcluster/bubble"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// lossScenario is a cluster in the datacenters eu and us. Its linearizable bucket has two replicas in
// each, an index and one item.
type lossScenario struct {
	*scriptedCluster
	eu, us []int
	usIDs  []string
}

func newLossScenario(t *testing.T, euNodes int) *lossScenario {
	s := &lossScenario{us: []int{euNodes, euNodes + 1}}
	s.eu = nodesExcept(euNodes+2, s.us)
	s.scriptedCluster = newScriptedClusterOfSize(t, euNodes+2, 0, nil, func(c *cluster) {
		for i, m := range c.members {
			m.cfg.Zone = "eu/" + nodeName(i)
			if i >= euNodes {
				m.cfg.Zone = "us/" + nodeName(i)
			}
		}
	})
	for _, i := range s.us {
		s.usIDs = append(s.usIDs, s.c.runningNode(i).ID().String())
	}
	createLinearizableBucket(s, s.c)
	// With no write quorum in us, its removal does not need --accept-loss.
	homeInEU := client.RingChange{Kind: client.ResizeBucket, Bucket: "default", Datacenters: client.Datacenters{"eu": 2}}
	s.rebalance(twoReplicasEach(), homeInEU)
	c := s.open(0)
	defer c.Close()
	_, err := c.Indexes(linearBucket).Create(t.Context(), "value", []client.IndexField{{}})
	s.must(err)
	s.must(c.Indexes(linearBucket).Wait(t.Context(), "value", func(client.Index) {}))
	s.set(0, `"old"`)
	time.Sleep(time.Second)
	return s
}

func twoReplicasEach() client.RingChange {
	return client.RingChange{Kind: client.ResizeBucket, Bucket: linearBucket, Datacenters: client.Datacenters{"eu": 2, "us": 2}}
}

func (s *lossScenario) open(node int) *client.Client {
	c, err := client.Open(s.Context(), []string{s.c.members[node].cfg.ClientAddr}, client.DialWith(s.c.dialClient))
	s.must(err)
	return c
}

func (s *lossScenario) set(node int, value string) {
	s.Helper()
	_, err := s.c.kv(node).Change(s.Context(), &pb.ChangeRequest{
		Bucket: linearBucket, Key: itemKey(s.key("k")), Action: &pb.ChangeRequest_Put{Put: []byte(value)},
	})
	s.must(err)
}

// rebalance applies the changes along with those already staged, and waits for the commit.
func (s *lossScenario) rebalance(changes ...client.RingChange) {
	s.Helper()
	s.beginRebalance(changes...)
	s.awaitRebalance()
}

func (s *lossScenario) beginRebalance(changes ...client.RingChange) {
	s.Helper()
	c := s.open(0)
	defer c.Close()
	s.await("the rebalance begins", time.Minute, func() error {
		if _, err := c.StageChanges(s.Context(), client.Staging{Changes: changes}); err != nil {
			return err
		}
		_, err := s.c.admin(0).ApplyChanges(s.Context(), &pb.ApplyChangesRequest{})
		return err
	})
}

func (s *lossScenario) awaitRebalance() {
	s.Helper()
	s.await("the rebalance commits", time.Minute, func() error {
		if s.c.runningNode(0).Epoch().Joint() {
			described, err := s.c.admin(0).DescribeRing(s.Context(), &pb.DescribeRingRequest{})
			return errors.Join(err, fmt.Errorf("waiting for %q", described.GetWaiting()))
		}
		return nil
	})
	time.Sleep(2 * time.Second)
}

func (s *lossScenario) crashAll(nodes []int) {
	for _, i := range nodes {
		s.c.crash(i, 0)
	}
}

// recoverWith recovers the cluster with two survivors. The second adopts the recovery late, which
// must not be mistaken for its removal.
func (s *lossScenario) recoverWith(survivors []int) {
	s.Helper()
	var first *pb.RecoverResponse
	s.await("the recovery is accepted", time.Minute, func() (err error) {
		names := []string{nodeName(survivors[0]), nodeName(survivors[1])}
		first, err = s.c.admin(survivors[0]).Recover(s.Context(), &pb.RecoverRequest{Survivors: names})
		return err
	})
	time.Sleep(5 * time.Second)
	_, err := s.c.admin(survivors[1]).Recover(s.Context(), &pb.RecoverRequest{Document: first.GetDocument()})
	s.must(err)
}

// checkReads checks that a query, a scan and an index query return the item with the given value.
func (s *lossScenario) checkReads(node int, want string) {
	s.Helper()
	c := s.open(node)
	defer c.Close()
	for name, pages := range map[string]iter.Seq2[client.Page, error]{
		"query":       c.Query(s.Context(), linearBucket, []byte("k"), client.Range{}),
		"scan":        c.Scan(s.Context(), linearBucket, client.ScanOptions{}),
		"index query": c.Indexes(linearBucket).Query(s.Context(), "value", client.IndexRange{}),
	} {
		got := ""
		for page, err := range pages {
			if err != nil {
				got = fmt.Sprint("error: ", err)
				break
			}
			for _, item := range page.Items {
				got += string(item.Versions[0].Value)
			}
		}
		if got != want {
			s.Errorf("the %s returned %s, want %s", name, got, want)
		}
	}
}

// After a recovery, the bucket has N = 4 and two owners.
func TestLinearizableRangeReadsAfterRecovery(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := newLossScenario(t, 2)
		s.crashAll(s.us)
		s.recoverWith(s.eu)
		s.rebalance()
		s.checkReads(0, `"old"`)

		s.c.crash(1, 0)
		_, err := s.c.kv(0).Query(t.Context(), &pb.QueryRequest{Bucket: linearBucket, PartitionKey: []byte("k")})
		if err == nil {
			t.Error("one of two owners answered a linearizable query")
		}
	})
}
