package coordinator

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/ring"
)

// fakeDatacenters is a cluster in which an item has three owners in each of the datacenters "eu"
// and "us". There are two more nodes in "eu".
type fakeDatacenters struct {
	*fakeCluster
	item     causal.ItemKey
	eu, us   []*fakeNode // owners
	nonOwner *fakeNode   // a non-owner in eu
}

func newFakeDatacenters(t *testing.T) *fakeDatacenters {
	t.Helper()
	c := &fakeDatacenters{
		fakeCluster: newFakeClusterInZones(t, 6, "eu/1", "eu/2", "eu/3", "us/1", "us/2", "us/3", "eu/1", "eu/2"),
	}
	item, _ := c.fakeCluster.itemAndNodes("k", 6)
	c.item = item
	p := c.epoch.PartitionOf(ring.TokenOf(item.Bucket, item.Partition))
	for _, id := range c.ids {
		name, _ := c.epoch.DatacenterOf(id)
		switch {
		case !c.epoch.IsOwner(p, 6, id):
			c.nonOwner = c.nodes[id]
		case name == "eu":
			c.eu = append(c.eu, c.nodes[id])
		default:
			c.us = append(c.us, c.nodes[id])
		}
	}
	if len(c.eu) != 3 || len(c.us) != 3 {
		t.Fatalf("%d owners in eu, %d in us", len(c.eu), len(c.us))
	}
	return c
}

func (c *fakeDatacenters) putRequest(seq byte, level int) PutRequest {
	return PutRequest{
		Item: c.item, Group: 6, W: level, Write: testWrite(seq, string('a'+rune(seq)), causal.Past{}), Explain: true,
	}
}

func (c *fakeDatacenters) getRequest(level int) GetRequest {
	return GetRequest{Item: c.item, Group: 6, R: level, Explain: true}
}

// makeUnresponsive makes nodes stop responding without marking them as down.
func makeUnresponsive(nodes ...*fakeNode) {
	for _, n := range nodes {
		n.mu.Lock()
		n.unresponsive = true
		n.mu.Unlock()
	}
}

func (c *fakeDatacenters) markDown(nodes ...*fakeNode) {
	for _, n := range nodes {
		c.setHealth(n.id, Down)
	}
}

// checkQuorumError checks that err is a QuorumError with the given kind, datacenter and counts.
func checkQuorumError(t *testing.T, err, kind error, datacenter string, required, received, live int) {
	t.Helper()
	q, ok := errors.AsType[*QuorumError](err)
	if !ok || !errors.Is(err, kind) || q.Datacenter != datacenter || q.Required != required || q.Received != received || q.Live != live {
		t.Errorf("got %v, want %v in %q: required %d, received %d, live %d", err, kind, datacenter, required, received, live)
	}
	if ok && !strings.Contains(err.Error(), "datacenter "+datacenter+": required") {
		t.Errorf("%q does not name %s", err, datacenter)
	}
}

// TestLocalLevelsIgnoreRemoteOwners checks that local levels replicate to the remote datacenter
// without waiting for it.
func TestLocalLevelsIgnoreRemoteOwners(t *testing.T) {
	withFakeTime(t, func(t *testing.T) {
		c := newFakeDatacenters(t)
		mustPut(t, c.eu[0], c.putRequest(1, ring.LocalQuorum))
		synctest.Wait()
		if got := countHolders(c.eu, c.item, "b") + countHolders(c.us, c.item, "b"); got != 6 {
			t.Errorf("%d owners hold it, want all", got)
		}
		makeUnresponsive(c.us...)
		for _, level := range []int{ring.LocalOne, ring.LocalQuorum} {
			res := mustPut(t, c.eu[0], c.putRequest(byte(3-level), level))
			if want := ring.RequiredResponses(level, 3); res.Required != want || res.Received < want ||
				res.Fallbacks > 0 || res.Trace.Duration > 0 {
				t.Errorf("level %d: %+v after %v, want %d", level, res.Count, res.Trace.Duration, want)
			}
			got, err := c.eu[1].coord.Get(t.Context(), c.getRequest(level))
			if err != nil || got.Required != ring.RequiredResponses(level, 3) {
				t.Errorf("level %d: %+v, %v", level, got.Count, err)
			}
			for _, m := range got.Trace.Messages {
				if name, _ := c.epoch.DatacenterOf(m.Node); name != "eu" {
					t.Errorf("level %d: a read asks a node in %s", level, name)
				}
			}
		}
		_, err := c.eu[0].coord.Put(t.Context(), c.putRequest(9, ring.EachQuorum))
		checkQuorumError(t, err, ErrOutcomeUnknown, "us", 2, 0, 1) // two failures rule out a quorum
	})
}

// TestDatacenterLevelsReportShortfall checks that a request is rejected without effect if a
// datacenter has too few live owners. Available fallbacks do not count.
func TestDatacenterLevelsReportShortfall(t *testing.T) {
	withFakeTime(t, func(t *testing.T) {
		c := newFakeDatacenters(t)
		c.markDown(c.us[0], c.us[2])
		for _, n := range []*fakeNode{c.eu[0], c.us[1]} {
			_, err := n.coord.Put(t.Context(), c.putRequest(1, ring.EachQuorum))
			checkQuorumError(t, err, ErrTooFewLiveReplicas, "us", 2, 0, 1)
			_, err = n.coord.Get(t.Context(), c.getRequest(ring.EachQuorum))
			checkQuorumError(t, err, ErrTooFewLiveReplicas, "us", 2, 0, 1)
			_, err = n.coord.RouteByDatacenter(PutRequest{Item: c.item, Group: 6, W: ring.EachQuorum})
			checkQuorumError(t, err, ErrTooFewLiveReplicas, "us", 2, 0, 1)
		}
		_, err := c.us[1].coord.Put(t.Context(), c.putRequest(1, ring.LocalQuorum))
		checkQuorumError(t, err, ErrTooFewLiveReplicas, "us", 2, 0, 1)
		_, err = c.us[1].coord.Range(t.Context(), PageRequest{Bucket: 1, Group: 6, R: ring.LocalQuorum, LimitItems: 1})
		checkQuorumError(t, err, ErrTooFewLiveReplicas, "us", 2, 0, 1)
		if got := countHolders(append(c.eu, c.us...), c.item, "b"); got > 0 {
			t.Errorf("%d owners hold the rejected write", got)
		}
		mustPut(t, c.us[1], c.putRequest(2, ring.LocalOne))
		mustPut(t, c.eu[0], c.putRequest(3, ring.LocalQuorum))
	})
}

// TestLocalLevelsNeedLocalOwner checks that local consistency levels fail in a datacenter that has
// no owner of the item. It uses N=1 to get such a datacenter.
func TestLocalLevelsNeedLocalOwner(t *testing.T) {
	withFakeTime(t, func(t *testing.T) {
		c := newFakeDatacenters(t)
		item, nodes := c.fakeCluster.itemAndNodes("k", 1)
		remote := c.us[0]
		if name, _ := c.epoch.DatacenterOf(nodes[0].id); name == "us" {
			remote = c.eu[0]
		}
		_, err := remote.coord.Get(t.Context(), GetRequest{Item: item, Group: 1, R: ring.LocalOne})
		if !errors.Is(err, ErrTooFewLiveReplicas) ||
			!strings.Contains(err.Error(), "the item has no owner in datacenter") {
			t.Errorf("get: %v", err)
		}
		if _, err = remote.coord.RouteByDatacenter(PutRequest{Item: item, Group: 1,
			W: ring.LocalQuorum}); !errors.Is(err, ErrTooFewLiveReplicas) {
			t.Errorf("route: %v", err)
		}
		if _, err = remote.coord.Get(t.Context(), GetRequest{Item: item, Group: 1, R: ring.EachQuorum}); err != nil {
			t.Errorf("EachQuorum must skip datacenters without owners: %v", err)
		}
	})
}

// TestWritesAreForwardedLocally checks that a non-owner forwards a write at a local level only to
// owners in its datacenter, and other writes to those owners first.
func TestWritesAreForwardedLocally(t *testing.T) {
	withFakeTime(t, func(t *testing.T) {
		c := newFakeDatacenters(t)
		isLocal := func(id ring.NodeID) bool { return slices.Contains(c.eu, c.nodes[id]) }
		local, err := c.nonOwner.coord.RouteByDatacenter(PutRequest{Item: c.item, Group: 6, W: ring.LocalQuorum})
		if err != nil || local.IsOwner || local.LocalFallback || len(local.HealthyNodes) != 3 ||
			!isLocal(local.HealthyNodes[0]) || !isLocal(local.HealthyNodes[2]) {
			t.Errorf("local: %+v, %v", local, err)
		}
		each, err := c.nonOwner.coord.RouteByDatacenter(PutRequest{Item: c.item, Group: 6, W: ring.EachQuorum})
		if err != nil || each.Required != 2 || each.NumLive != 3 {
			t.Errorf("each: %+v, %v", each, err)
		}
		for _, r := range []Route{each, c.nonOwner.coord.Route(c.item, 6, true)} {
			if len(r.HealthyNodes) != 6 || !isLocal(r.HealthyNodes[0]) || !isLocal(r.HealthyNodes[2]) ||
				isLocal(r.HealthyNodes[3]) {
				t.Errorf("want local owners first: %+v", r)
			}
		}
	})
}

// TestReadsPreferLocalOwners checks that remote owners, however fast, are read only when local
// owners are unhealthy.
func TestReadsPreferLocalOwners(t *testing.T) {
	withFakeTime(t, func(t *testing.T) {
		c := newFakeDatacenters(t)
		mustPut(t, c.eu[0], c.putRequest(1, 6))
		remoteReads := func() (remote int) {
			got, err := c.nonOwner.coord.Get(t.Context(), c.getRequest(3))
			if err != nil {
				t.Fatal(err)
			}
			for _, m := range got.Trace.Messages {
				if slices.Contains(c.us, c.nodes[m.Node]) {
					remote++
				}
			}
			return remote
		}
		if remote := remoteReads(); remote != 0 {
			t.Errorf("%d remote nodes were read", remote)
		}
		c.setHealth(c.eu[1].id, Slow)
		if remote := remoteReads(); remote != 1 {
			t.Errorf("%d remote nodes were read in the place of a slow one, want 1", remote)
		}
	})
}

// TestEachQuorumReadRepairsAllDatacenters checks that an EachQuorum read writes a value held in
// only one datacenter back to a majority in each before it replies.
func TestEachQuorumReadRepairsAllDatacenters(t *testing.T) {
	withFakeTime(t, func(t *testing.T) {
		c := newFakeDatacenters(t)
		makeUnresponsive(c.us...)
		mustPut(t, c.eu[0], c.putRequest(1, ring.LocalQuorum))
		for _, n := range c.us {
			n.mu.Lock()
			n.unresponsive = false
			n.mu.Unlock()
		}
		got, err := c.us[0].coord.Get(t.Context(), c.getRequest(ring.EachQuorum))
		if err != nil || !slices.Equal(sortedValues(got.State), []string{"b"}) {
			t.Fatalf("%v, %v", sortedValues(got.State), err)
		}
		if held := countHolders(c.us, c.item, "b"); held < 2 {
			t.Errorf("%d owners in us hold the value that was read", held)
		}
		got, err = c.us[1].coord.Get(t.Context(), c.getRequest(ring.LocalQuorum))
		if err != nil || !slices.Equal(sortedValues(got.State), []string{"b"}) {
			t.Errorf("a local read afterwards: %v, %v", sortedValues(got.State), err)
		}
	})
}

// TestLocalLevelsDuringRebalance replaces one of the three owners in eu. A local quorum then needs
// a majority of the eu owners in each layout.
func TestLocalLevelsDuringRebalance(t *testing.T) {
	withFakeTime(t, func(t *testing.T) {
		c := newFakeDatacenters(t)
		leaving := c.eu[2]
		members := slices.Clone(c.epoch.Base.Members())
		members = slices.DeleteFunc(members, func(m ring.Member) bool { return m.ID == leaving.id })
		next, err := ring.Plan(ring.PlanInput{Members: members, Partitions: 16, Replicas: 6, Version: 2, Previous: c.epoch.Base})
		if err != nil {
			t.Fatal(err)
		}
		c.epoch = &ring.Epoch{Number: 1, Base: c.epoch.Base, Next: next}
		var joining *fakeNode
		for _, id := range c.epoch.NextOwners(c.epoch.PartitionOf(ring.TokenOf(c.item.Bucket, c.item.Partition)), 6) {
			if n := c.nodes[id]; !slices.Contains(c.eu, n) && !slices.Contains(c.us, n) {
				joining = n
			}
		}
		makeUnresponsive(c.us...)
		mustPut(t, c.eu[0], c.putRequest(1, ring.LocalQuorum))
		c.markDown(c.eu[1])
		mustPut(t, c.eu[0], c.putRequest(2, ring.LocalQuorum)) // needs both the leaving and the joining owner
		for _, lost := range []*fakeNode{leaving, joining} {
			c.markDown(lost)
			_, err := c.eu[0].coord.Put(t.Context(), c.putRequest(3, ring.LocalQuorum))
			checkQuorumError(t, err, ErrTooFewLiveReplicas, "eu", 2, 0, 1)
			_, err = c.eu[0].coord.Get(t.Context(), c.getRequest(ring.LocalQuorum))
			checkQuorumError(t, err, ErrTooFewLiveReplicas, "eu", 2, 0, 1)
			c.setHealth(lost.id, Up)
		}
	})
}

// TestWriteToOwnersNeedsEachDatacenter checks that WriteToOwners needs a quorum in every
// datacenter, because the copy may have counted toward a local quorum in any of them.
func TestWriteToOwnersNeedsEachDatacenter(t *testing.T) {
	withFakeTime(t, func(t *testing.T) {
		c := newFakeDatacenters(t)
		mustPut(t, c.eu[0], c.putRequest(1, ring.LocalQuorum))
		synctest.Wait()
		req := WriteToOwnersRequest{W: ring.LocalQuorum,
			WriteRequest: WriteRequest{Item: c.item, Group: 6, State: c.eu[0].state(c.item)}}
		c.markDown(c.us[0])
		if err := c.eu[0].coord.WriteToOwners(t.Context(), req); err != nil {
			t.Error(err)
		}
		c.markDown(c.us[1])
		if err := c.eu[0].coord.WriteToOwners(t.Context(), req); !errors.Is(err, ErrOutcomeUnknown) {
			t.Errorf("with one of three owners in us: %v", err)
		}
	})
}

// TestRemoteOwnersAreNotSlow checks that remote owners whose latency exceeds the write timeout
// trigger neither fallbacks nor hedged reads, while an equally slow local node does.
func TestRemoteOwnersAreNotSlow(t *testing.T) {
	withFakeTime(t, func(t *testing.T) {
		c := newFakeDatacenters(t)
		const rtt = 150 * time.Millisecond
		slowReports := 0
		coord := c.eu[0].coord
		coord.cluster.(*fakeClusterView).latency = func(id ring.NodeID) time.Duration {
			if name, _ := c.epoch.DatacenterOf(id); name == "us" {
				return rtt
			}
			return time.Millisecond
		}
		coord.cluster.(*fakeClusterView).reportSlow = func(ring.NodeID) { slowReports++ }
		for _, n := range c.us {
			n.delay = rtt
		}
		res := mustPut(t, c.eu[0], c.putRequest(1, 5))
		if slowReports > 0 || len(res.Trace.Messages) != 6 || res.Trace.Duration != rtt {
			t.Errorf("%d slow reports, %d messages in %v", slowReports, len(res.Trace.Messages), res.Trace.Duration)
		}
		got, err := coord.Get(t.Context(), c.getRequest(5))
		if err != nil || len(got.Trace.Messages) != 5 {
			t.Errorf("%d messages, %v", len(got.Trace.Messages), err)
		}
		synctest.Wait()
		for _, n := range c.us {
			n.delay = 0
		}
		c.eu[1].delay = rtt
		c.markDown(c.us[0], c.us[1])
		mustPut(t, c.eu[0], c.putRequest(2, 6))
		if slowReports != 1 {
			t.Errorf("%d slow reports, want 1 for the local owner", slowReports)
		}
	})
}

// TestLocalLevelsDuringDatacenterSplit splits an unnamed datacenter into two named ones. During
// the rebalance, LocalQuorum needs both a quorum of all former owners and a quorum of the future
// local owners.
func TestLocalLevelsDuringDatacenterSplit(t *testing.T) {
	withFakeTime(t, func(t *testing.T) {
		c := newFakeClusterInZones(t, 6, "1", "2", "3", "1", "2", "3")
		var changes []ring.Change
		for i, id := range c.ids {
			changes = append(changes, ring.Change{Kind: ring.SetZone, Node: id, Zone: []string{"eu/1", "eu/2", "eu/3", "us/1", "us/2", "us/3"}[i]})
		}
		next, err := ring.PlanChanges(c.epoch.Base, changes, 2)
		if err == nil {
			c.epoch, err = c.epoch.Begin(next)
		}
		if err != nil {
			t.Fatal(err)
		}
		item, _ := c.itemAndNodes("k", 6)
		write := PutRequest{Item: item, Group: 6, W: ring.LocalQuorum, Write: testWrite(1, "v", causal.Past{})}
		makeUnresponsive(c.nodes[c.ids[4]], c.nodes[c.ids[5]])
		mustPut(t, c.nodes[c.ids[0]], write)
		got, err := c.nodes[c.ids[1]].coord.Get(t.Context(), GetRequest{Item: item, Group: 6, R: ring.LocalQuorum})
		if err != nil || !slices.Equal(sortedValues(got.State), []string{"v"}) {
			t.Errorf("%v, %v", sortedValues(got.State), err)
		}
		c.setHealth(c.ids[3], Down)
		c.setHealth(c.ids[4], Down)
		c.setHealth(c.ids[5], Down)
		if _, err := c.nodes[c.ids[0]].coord.Put(t.Context(), write); !errors.Is(err, ErrTooFewLiveReplicas) {
			t.Errorf("with three of the six former owners down: %v", err)
		}
	})
}
