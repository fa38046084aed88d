package sim

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/testcluster/bubble"
	"github.com/starling-db/starling/internal/testcluster/memnet"
	"github.com/starling-db/starling/node"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

func (s *lossScenario) setCut(cut bool) {
	for _, a := range s.eu {
		for _, b := range s.us {
			s.c.setLinkState(link{hostID(a), hostID(b)}, memnet.LinkState{Cut: cut})
			s.c.setLinkState(link{hostID(b), hostID(a)}, memnet.LinkState{Cut: cut})
		}
	}
}

func (s *lossScenario) startUS() {
	for _, i := range s.us {
		s.must(s.c.start(i))
	}
}

func (s *lossScenario) changesOfUS(kind client.RingChangeKind) (changes []client.RingChange) {
	for _, i := range s.us {
		changes = append(changes, client.RingChange{Kind: kind, Node: nodeName(i)})
	}
	return changes
}

// removeUS removes the nodes of us, by a recovery if eu is no majority.
func (s *lossScenario) removeUS() {
	changes := []client.RingChange{{Kind: client.ResizeBucket, Bucket: linearBucket, Datacenters: client.Datacenters{"eu": 2}}}
	if len(s.eu) == len(s.us) {
		s.recoverWith(s.eu)
		s.rebalance(changes...)
		return
	}
	s.rebalance(append(changes, s.changesOfUS(client.RemoveNode)...)...)
	_, err := s.c.admin(0).SkipNodes(s.Context(), &pb.SkipNodesRequest{Nodes: s.usIDs, AcceptLoss: true})
	s.must(err)
}

// awaitFenced waits until the nodes of us have stopped, and checks that they do not start again.
func (s *lossScenario) awaitFenced(wasServing bool) {
	s.Helper()
	for _, i := range s.us {
		n := s.c.runningNode(i)
		s.await(nodeName(i)+" stops", time.Minute, func() error {
			if err := s.c.reapIfStopped(i); !errors.Is(err, node.ErrRemoved) {
				return fmt.Errorf("its error is %v", err)
			}
			return nil
		})
		select {
		case <-n.Ready():
			if !wasServing {
				s.Errorf("%s became ready before it stopped", nodeName(i))
			}
		default:
		}
		if err := s.c.start(i); !errors.Is(err, node.ErrRemoved) {
			s.Fatalf("restart of %s: %v", nodeName(i), err)
		}
	}
}

// salvage reads the old data of us in isolation.
func (s *lossScenario) salvage() {
	s.setCut(true)
	for _, i := range s.us {
		m := s.c.members[i]
		s.must(m.disk.fs.Remove(m.cfg.Dir + "/LOST"))
	}
	s.startUS()
	time.Sleep(20 * time.Second)
	s.recoverWith(s.us)
	s.await("us serves its old data", time.Minute, func() error {
		_, _ = s.c.admin(s.us[0]).ApplyChanges(s.Context(), &pb.ApplyChangesRequest{}) // fails once applied
		_, err := s.c.kv(s.us[0]).Get(s.Context(), &pb.GetRequest{Bucket: linearBucket, Key: itemKey(s.key("k"))})
		return err
	})
	s.checkReads(s.us[0], `"old"`)
	s.crashAll(s.us)
	s.setCut(false)
}

// TestFailback follows the procedure in docs/operate/failure-recovery.md.
func TestFailback(t *testing.T) {
	for name, euNodes := range map[string]int{"recover": 2, "remove": 3} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				s := newLossScenario(t, euNodes)
				s.crashAll(s.us)
				s.removeUS()
				s.set(0, `"new"`)
				s.startUS()
				s.awaitFenced(false)
				s.salvage()

				for _, i := range s.us {
					s.c.members[i].disk.replace(nil)
					s.c.members[i].cfg.BootstrapExpect = 0
				}
				s.startUS()
				s.rebalance(append(s.changesOfUS(client.AddNode), twoReplicasEach())...)
				s.c.stop(0) // a majority now includes a replica in us
				s.checkReads(s.us[0], `"new"`)
			})
		})
	}
}

func TestRemovedDatacenterStopsWhenPartitionHeals(t *testing.T) {
	for _, euNodes := range []int{2, 3} {
		t.Run(fmt.Sprint(euNodes, " nodes remain"), func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				s := newLossScenario(t, euNodes)
				s.setCut(true)
				s.removeUS()
				s.setCut(false)
				s.awaitFenced(true)
			})
		})
	}
}

func TestNoSideStopsIfBothRecovered(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := newLossScenario(t, 2)
		s.setCut(true)
		s.recoverWith(s.eu)
		s.recoverWith(s.us)
		s.setCut(false)
		time.Sleep(time.Minute)
		for i := range s.c.members {
			s.must(s.c.reapIfStopped(i))
		}
	})
}
