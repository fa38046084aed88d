package sim

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	pb "github.com/starling-db/starling/proto/starling/v1"

	"github.com/starling-db/starling/internal/testcluster/bubble"
)

// TestDepartingNodeDies destroys a node that has left the ring but has not handed off its data. It
// may have held hints, so tombstone GC must stall until an operator declares the node gone.
func TestDepartingNodeDies(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		m := newRebalanceObserver(t, true)
		for i := range 8 {
			m.put(fmt.Sprint("item-", i))
		}
		ctx, cancel := context.WithTimeout(context.Background(), time.Hour)
		defer cancel()
		m.must(m.operator.startRebalance(ctx, &pb.RingChange{Kind: pb.RingChange_KIND_LEAVE, Node: nodeName(leaver)}))
		for m.scriptedCluster.c.runningNode(0).Epoch().Number < 2 {
			time.Sleep(time.Millisecond)
		}
		m.in.destroy(leaver)
		m.reloadPlacement()
		before := m.store(0).WatermarkStore().ClosedTimestamp()
		time.Sleep(twoRoundsTimeout)
		if m.checkWatermarksAtLeast(before+1) == nil {
			t.Error("low watermarks advanced although the departed node may hold a hint")
		}
		view, err := m.operator.describeRing(ctx)
		if m.must(err); !slices.ContainsFunc(view.GetMembers(), (*pb.RingMember).GetDeparting) {
			t.Errorf("no member is departing: %v", view.GetMembers())
		}
		_, err = m.scriptedCluster.c.admin(0).SkipNodes(ctx, &pb.SkipNodesRequest{Nodes: []string{nodeName(leaver)}})
		m.must(err)
		m.await("low watermarks advance again", twoRoundsTimeout, func() error {
			return m.checkWatermarksAtLeast(before + 1)
		})
		if view, err = m.operator.describeRing(ctx); err != nil ||
			slices.ContainsFunc(view.GetMembers(), (*pb.RingMember).GetDeparting) {
			t.Errorf("the skipped node is still departing: %v, %v", view.GetMembers(), err)
		}
	})
}

// TestWriteSurvivesOnlyHolderLeaving checks that a write survives when the only owner that has it
// leaves. This arises when a W=1 write is acknowledged and the owner crashes before storing hints.
func TestWriteSurvivesOnlyHolderLeaving(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		m := newRebalanceObserver(t, true)
		for i := range 64 {
			if k := m.key(fmt.Sprint("item-", i)); slices.Contains(m.owners(k), leaver) {
				m.putOnOneOwner(leaver, k)
			}
		}
		m.in.activate(joiner)
		time.Sleep(2 * time.Second)
		ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
		defer cancel()
		m.must(m.operator.startRebalance(ctx, &pb.RingChange{
			Kind: pb.RingChange_KIND_REPLACE, Node: nodeName(leaver), With: nodeName(joiner),
		}))
		m.await("the leaving node stops", time.Minute, func() error {
			if m.in.restartStoppedNodes(); !m.scriptedCluster.c.isInactive(leaver) {
				return errors.New("the node is still running")
			}
			return nil
		})
		m.reloadPlacement()
		m.await("every item is on exactly its owners", twoRoundsTimeout, m.checkConverged)
	})
}
