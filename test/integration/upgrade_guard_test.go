package integration

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/internal/tools/doctor"
	"github.com/starling-db/starling/node/config"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// The versions that a node can advertise. See node.Options.EarlierVersion.
const (
	tooOldVersion   = "0.7.0"
	previousVersion = "0.8.0"
	thisVersion     = ""
)

// upgradeCluster is a cluster whose nodes can restart as another release.
type upgradeCluster struct {
	*cluster
	versions map[int]string
}

// newUpgradeCluster starts three members as the given version. A spare can start later.
func newUpgradeCluster(t *testing.T, version string) upgradeCluster {
	versions := map[int]string{0: version, 1: version, 2: version}
	return upgradeCluster{newCluster(t, testcluster.Options{Nodes: 3, SpareNodes: 1, EarlierVersions: versions}), versions}
}

// restartAs stops all of the nodes before it starts any.
func (c upgradeCluster) restartAs(version string, nodes ...int) {
	for _, i := range nodes {
		c.Stop(i)
	}
	for _, i := range nodes {
		c.versions[i] = version
		c.Start(i)
	}
}

func (c upgradeCluster) awaitServing(nodes ...int) {
	c.t.Helper()
	for _, i := range nodes {
		c.Eventually(c.Name(i)+" is ready", func() bool { return c.Node(i).NotReady() == "" })
	}
}

// wantWaiting checks that a node stays unready, and names the old nodes and both upgrade paths.
func (c upgradeCluster) wantWaiting(i int, oldNodes string) {
	c.t.Helper()
	time.Sleep(30 * time.Second)
	reason := c.Node(i).NotReady()
	for _, want := range []string{"found " + oldNodes + ";", "to 0.8 first", "stop all nodes"} {
		if !strings.Contains(reason, want) {
			c.t.Fatalf("%s is unready because of %q, which lacks %q", c.Name(i), reason, want)
		}
	}
}

// wantConnected checks whether two nodes can send requests to each other.
func (c upgradeCluster) wantConnected(a, b int, want bool) {
	c.t.Helper()
	for _, pair := range [][2]int{{a, b}, {b, a}} {
		pull := &peerpb.PeerRequest{Body: &peerpb.PeerRequest_PullState{PullState: &peerpb.PullState{}}}
		_, err := hooks(c.Node(pair[0])).CallPeer(c.t.Context(), c.ID(pair[1]), pull)
		if refused := err != nil && strings.Contains(err.Error(), "OLD_RELEASE"); want && err != nil || !want && !refused {
			c.t.Errorf("a request from %s to %s returned %v; want success: %t", c.Name(pair[0]), c.Name(pair[1]), err, want)
		}
	}
}

func (c upgradeCluster) wantLevelRaised(i int, want bool) {
	c.t.Helper()
	if got := !hooks(c.Node(i)).AdmitsFeatureLevel(metadata.BaseFeatureLevel - 1); got != want {
		c.t.Errorf("%s requires the base feature level: %t, want %t", c.Name(i), got, want)
	}
}

func (c upgradeCluster) wantFinding(at int, state, message string) {
	c.t.Helper()
	findings, err := doctor.RunChecks(c.t.Context(), client.Through(c.Conn(at)))
	must(c.t, err)
	if !slices.ContainsFunc(findings, func(f doctor.Finding) bool { return f.State == state && strings.Contains(f.Message, message) }) {
		c.t.Errorf("doctor has no %s with %q: %+v", state, message, findings)
	}
}

func TestRollingUpgradeFromOldReleaseStopsAtFirstNode(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newUpgradeCluster(t, tooOldVersion)
		c.restartAs(thisVersion, 0)
		c.wantWaiting(0, "n2 (0.7.0), n3 (0.7.0)")
		c.wantConnected(0, 1, false)
		c.put(1, &pb.PutRequest{Key: key("k", ""), Value: []byte("v")})

		c.restartAs(thisVersion, 0) // waiting does not count as serving
		c.wantWaiting(0, "n2 (0.7.0), n3 (0.7.0)")
		for i := range 3 {
			c.wantLevelRaised(i, false)
		}
		c.restartAs(tooOldVersion, 0)
		c.WaitReady()

		c.restartAs(thisVersion, 0, 1)
		c.wantWaiting(1, "n3 (0.7.0)")
		c.Stop(2)
		c.awaitServing(0, 1)
		c.wantLevelRaised(0, true)
		c.restartAs(thisVersion, 2)
		c.WaitReady()
		c.checkValues(0, "default", key("k", ""), "v")
	})
}

func TestCurrentLevelFollowsTheMembers(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newUpgradeCluster(t, previousVersion)
		restart := func(version string, node int, wantSupport bool) {
			c.restartAs(version, node)
			c.WaitReady()
			c.Settle()
			for i := range 3 {
				n := hooks(c.Node(i))
				if got := n.MembersSupport(metadata.CurrentFeatureLevel); got != wantSupport {
					t.Errorf("after %s restarts as %q, %s uses the current level: %t", c.Name(node), version, c.Name(i), got)
				}
				if !n.AdmitsFeatureLevel(metadata.BaseFeatureLevel) {
					t.Errorf("%s prevents a downgrade", c.Name(i))
				}
			}
		}
		restart(thisVersion, 0, false)
		restart(thisVersion, 1, false)
		restart(thisVersion, 2, true)
		restart(previousVersion, 1, false)
	})
}

func TestForgottenOldMemberCountsAsDead(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newUpgradeCluster(t, tooOldVersion)
		c.Stop(2)
		c.restartAs(thisVersion, 0, 1)
		c.WaitReady()
		c.Start(2)
		time.Sleep(30 * time.Second)
		c.restartAs(thisVersion, 1)
		c.awaitServing(0, 1)

		c.wantConnected(0, 2, false)
		c.wantFinding(1, doctor.StateFail, "n3 is running version 0.7.0, but counts as dead")
		db := c.ClientAt(0)
		_, _, err := db.CreateBucket(t.Context(), client.Bucket{Name: "later"})
		must(t, err)
		c.put(0, &pb.PutRequest{Key: key("k", ""), Value: []byte("v")})
		time.Sleep(30 * time.Second)
		if got := c.Liveness(2, 0); got != pb.Liveness_LIVENESS_DEAD || c.pendingHints(0)+c.pendingHints(1) == 0 {
			t.Errorf("n3 is %v, want it to be dead and to have a hint waiting", got)
		}
		c.wantLevelRaised(2, false) // it has received no metadata

		c.restartAs(thisVersion, 2)
		c.WaitReady()
		c.Eventually("the hint is delivered", func() bool { return c.pendingHints(0)+c.pendingHints(1) == 0 })
	})
}

func TestPreviousReleaseIsNeverRefused(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newUpgradeCluster(t, previousVersion)
		for _, version := range []string{thisVersion, previousVersion, thisVersion} {
			c.restartAs(version, 0)
			c.WaitReady()
			c.wantConnected(0, 1, true)
			c.wantLevelRaised(0, true)
		}
		for i := range 3 {
			if strings.Contains(c.Log(i), "OLD_RELEASE") {
				t.Errorf("%s logs a refusal", c.Name(i))
			}
		}
	})
}

// The stored version of a peer admits its first connections, but can be outdated.
func TestGossipClosesConnectionsWithOldRelease(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newUpgradeCluster(t, previousVersion)
		c.restartAs(thisVersion, 0)
		c.WaitReady()
		c.wantConnected(0, 1, true)
		must(t, hooks(c.Node(1)).AdvertiseVersion(t.Context(), tooOldVersion))
		time.Sleep(15 * time.Second)
		c.wantConnected(0, 1, false)
	})
}

func TestNodeWaitsAgainAfterDowngrade(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newUpgradeCluster(t, thisVersion)
		c.restartAs(tooOldVersion, 0, 1, 2)
		c.WaitReady()
		for range 2 {
			c.restartAs(thisVersion, 0)
			c.wantWaiting(0, "n2 (0.7.0), n3 (0.7.0)")
		}
	})
}

func TestOldSpareNeitherJoinsNorDelaysUpgrade(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newUpgradeCluster(t, previousVersion)
		c.restartAs(tooOldVersion, 3)
		c.restartAs(thisVersion, 0, 1, 2)
		c.awaitServing(0, 1, 2)
		c.Configure(3, func(cfg *config.Config) { cfg.AutoJoin = true })
		c.restartAs(tooOldVersion, 3)
		time.Sleep(time.Minute)
		c.wantFinding(0, doctor.StateWarn, "n4 is running version 0.7.0")
		if e := c.Node(0).Epoch(); e.Joint() || len(e.Base.Members()) != 3 || c.Node(3).Epoch() != nil {
			t.Error("the old node has joined, or has received the metadata")
		}
	})
}

func TestEmptyNodeFormsNoClusterBesideOldOne(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newUpgradeCluster(t, tooOldVersion)
		c.Configure(3, func(cfg *config.Config) {
			cfg.BootstrapExpect, cfg.Join = 1, []string{c.GossipAddr(3), c.GossipAddr(0)}
		})
		c.Start(3)
		c.wantWaiting(3, "n1 (0.7.0), n2 (0.7.0), n3 (0.7.0)")
	})
}

func TestHealingRemovesOldMemberLikeDeadOne(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		versions := make(map[int]string)
		c := newHealingCluster(t, testcluster.Options{Nodes: 4, EarlierVersions: versions})
		upgradeCluster{c.cluster, versions}.restartAs(tooOldVersion, 3)
		c.poll("the removal of n4", func() (bool, any) {
			e := c.Node(0).Epoch()
			return !e.Joint() && len(e.Base.Members()) == 3, c.healingStatus(0)
		})
		c.Stop(3)
		c.waitMembers(0, 1, 2)
	})
}
