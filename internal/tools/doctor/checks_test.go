package doctor

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/ring"
)

// healthyState returns a cluster state in which all checks pass.
func healthyState() clusterState {
	now := time.Unix(1_800_000_000, 0)
	node := func(name, zone string) client.NodeStatus {
		return client.NodeStatus{
			Name: name, Zone: zone, Member: true, Liveness: client.Alive, Ready: true, Version: "1.4",
			Troubles: &client.NodeTroubles{}, Security: &client.NodeSecurity{},
		}
	}
	return clusterState{
		status: &client.Status{
			ClusterID: []byte{1}, Time: now, Nodes: []client.NodeStatus{node("a", "x"), node("b", "y"), node("c", "z")},
		},
		buckets: []client.Bucket{{Name: "carts", N: 3}},
		ring:    &client.RingDescription{},
		archive: &client.Archive{
			On: true, LastDrill: &client.Drill{Began: now.Add(-time.Hour)},
			Check: &client.ArchiveCheck{
				Time: now, Restorable: []client.TimeRange{{From: now.Add(-time.Hour), Until: now}},
			},
		},
	}
}

// place gives the nodes IDs, and a ring with their present zones.
func (s *clusterState) place() {
	in := ring.PlanInput{Partitions: 16, Version: 1, Replicas: 3}
	for i := range s.status.Nodes {
		n := &s.status.Nodes[i]
		n.ID = ring.NodeID{byte(i + 1)}
		in.Members = append(in.Members, ring.Member{ID: n.ID, Zone: n.Zone, Weight: 1})
	}
	layout, err := ring.Plan(in)
	if err != nil {
		panic(err)
	}
	s.layout, s.epoch = layout, ring.Genesis(layout)
}

func TestDiagnose(t *testing.T) {
	for _, f := range diagnose(healthyState()) {
		if f.State != StateOK || f.Help != "" {
			t.Errorf("unexpected finding for a healthy cluster: %+v", f)
		}
	}
	for _, test := range []struct {
		injectProblem           func(*clusterState)
		check, state, wantWords string // substrings of Message and Help
	}{
		{
			func(s *clusterState) { s.status.ClusterID = nil }, "cluster", StateFail,
			"not bootstrapped yet starling health",
		},
		{
			func(s *clusterState) { s.status.OpenTo = "anybody on this network" }, "access",
			StateFail, "anybody on this network can read starling cert init",
		},
		{
			func(s *clusterState) { s.status.Nodes[1].Liveness = client.Dead }, "nodes", StateFail,
			"b is dead restart the node cluster replace b",
		},
		{
			func(s *clusterState) { s.status.Nodes[1].Liveness = client.Left }, "nodes", StateWarn,
			"b has stopped doctor node cluster replace b",
		},
		{func(s *clusterState) {
			s.status.Nodes[0].Liveness, s.status.Nodes[1].Liveness = client.Left, client.Left
		}, "nodes", StateFail, "2 nodes are down restart the nodes"},
		{
			func(s *clusterState) { s.status.Nodes[1].Liveness = client.Suspect }, "nodes",
			StateWarn, "b is suspect gossip and peer ports",
		},
		{func(s *clusterState) {
			s.status.Nodes[0].Reason = "rejecting writes: the disk has 3 MiB free, and 64 MiB are kept in reserve"
		}, "nodes", StateFail, "a is alive 3 MiB free enlarge the disk"},
		{func(s *clusterState) {
			s.status.Nodes[0].Ready, s.status.Nodes[0].Reason = false, "its clock differs by 3s"
		}, "nodes", StateFail, "not ready correct the clock"},
		{func(s *clusterState) {
			s.status.Nodes[0].Liveness = client.Suspect
			s.status.Nodes[0].Reason = "its clock has issued timestamps in the future (remaining wait: about 59m0s)"
		}, "nodes", StateFail, "59m0s replace the node"},
		{func(s *clusterState) { s.status.Nodes[0].Troubles.StuckLocks = 2 }, "data", StateFail, "2 stuck locks"},
		{func(s *clusterState) { s.status.Nodes[0].Troubles.StuckRecords = 1 }, "data", StateWarn, "1 stuck record"},
		{func(s *clusterState) { s.status.Nodes[0].Troubles.StreamLag = time.Minute }, "data", StateWarn, "publishing the stream"},
		{func(s *clusterState) {
			s.buckets[0].Conflict = client.ConflictLinearizable
			s.buckets = append(s.buckets, client.Bucket{Name: "_transactions", N: 2, Internal: true})
			s.place()
		}, "replicas", StateWarn, "fewer carts cluster replicas _transactions 3"},
		{func(s *clusterState) { s.status.Nodes[0].Ready = false }, "nodes", StateFail, "a is alive, not ready log"},
		{
			func(s *clusterState) { s.status.Nodes[2].Member = false; s.buckets = nil }, "nodes",
			StateWarn, "c is running not a member cluster join c",
		},
		{func(s *clusterState) {
			s.status.Nodes[0].Troubles = &client.NodeTroubles{Shed: 3, ShedAgo: time.Second}
		}, "load", StateFail, "a is overloaded add nodes"},
		{
			func(s *clusterState) { s.status.Nodes[0].Troubles = &client.NodeTroubles{Stalls: 2} },
			"load", StateWarn, "a has had 2 stalls swapping",
		},
		{func(s *clusterState) {
			s.status.Nodes[0].Troubles.DiskForecast = &client.DiskForecast{FullIn: time.Hour, BytesPerHour: 2 << 30}
		}, "disks", StateWarn, "disk of a will be full 1h 2.0 GiB no bucket other programs"},
		{func(s *clusterState) {
			s.status.Nodes[0].Troubles.WantedCacheBytes = 70 << 20
		}, "caches", StateWarn, "cache of a too small --cache-bytes 70MiB"},
		{func(s *clusterState) {
			s.status.Nodes[0].Troubles.DiskForecast = &client.DiskForecast{
				FullIn: 1053 * time.Minute, BytesPerHour: 2 << 30,
				Buckets: []client.BucketGrowth{{Bucket: "events", BytesPerHour: 1 << 30}},
			}
		}, "disks", StateWarn, "about 18h0m0s, growing buckets: events (1.0 GiB per hour) bucket list"},
		{
			func(s *clusterState) { s.status.Nodes[0].Troubles = &client.NodeTroubles{ForeignGossip: 2} },
			"gossip", StateWarn, "another cluster a --cluster",
		},
		{
			func(s *clusterState) { s.status.Nodes[0].Troubles = &client.NodeTroubles{RejectedNodes: 2} },
			"gossip", StateWarn, "a has rejected a node log of a",
		},
		{
			func(s *clusterState) { s.status.Nodes[2].Version = "1.5" }, "versions", StateWarn,
			"1.4: a, b; 1.5: c one at a time",
		},
		{
			func(s *clusterState) { s.buckets[0].N = 5; s.place() }, "replicas", StateFail,
			"replication factor of carts exceeds (3) cluster join",
		},
		{
			func(s *clusterState) { s.buckets[0].N = 1; s.place() }, "replicas", StateWarn,
			"carts has a replication factor of 1 cluster replicas carts 3",
		},
		{func(s *clusterState) { s.status.Nodes[2].Zone = "x"; s.place() }, "replicas", StateWarn, "2 zones carts another zone"},
		{
			func(s *clusterState) { s.ring.Moving, s.ring.Waiting = true, []string{"c fetches 3 ranges"} },
			"ring", StateWarn, "c fetches 3 ranges cluster status",
		},
		{
			func(s *clusterState) { s.ring.Staged = make([]client.RingChange, 2) }, "ring",
			StateWarn, "2 topology changes are staged cluster plan",
		},
		{
			func(s *clusterState) { s.ring.Members = []client.RingMember{{Name: "d", Departing: true}} },
			"ring", StateWarn, "d has left cluster skip d",
		},
		{
			func(s *clusterState) { s.status.Nodes[0].OldestHint = time.Hour }, "data", StateWarn,
			"hints for a pending for 1h0m0s starling hints",
		},
		{func(s *clusterState) {
			s.status.Nodes[0].Lag = &client.Lag{
				Severity: client.Red,
				Findings: []client.LagFinding{{Severity: client.Red, What: "the oldest watermark is 2d old"}},
			}
		}, "data", StateFail, "a: the oldest watermark is 2d old status --partitions"},
		{func(s *clusterState) { s.archive.On = false }, "backups", StateWarn, "backups are disabled backup --help"},
		{
			func(s *clusterState) { s.archive.Nodes = []client.ArchivingNode{{Name: "b", Problem: "no route"}} },
			"backups", StateFail, "node b has a backup problem no route backup status",
		},
		{
			func(s *clusterState) { s.archive.Check.Problem = "a log is missing" }, "backups",
			StateFail, "a log is missing backup now",
		},
		{func(s *clusterState) { s.archive.Check = nil }, "backups", StateWarn, "unknown not checked backup verify"},
		{func(s *clusterState) { s.archive.Loss = time.Minute }, "backups", StateFail, "the last 1m0s backup status"},
		{
			func(s *clusterState) { s.archive.Wishes = []client.RecoveryWish{{Bucket: "carts", RPO: 1, Loss: 2}} },
			"backups", StateFail, "bucket carts recovery objective",
		},
		{func(s *clusterState) { s.archive.LastDrill = nil }, "backups", StateWarn, "never been tested drill restore"},
		{
			func(s *clusterState) { s.archive.LastDrill.Problems = []string{"3 items differ"} },
			"backups", StateFail, "3 items differ drill list",
		},
		{
			func(s *clusterState) { s.archive.LastDrill.Began = s.status.Time.Add(-1000 * time.Hour) },
			"backups", StateWarn, "1000h0m0s ago drill restore",
		},
	} {
		s := healthyState()
		test.injectProblem(&s)
		f := diagnose(s)[0]
		if f.Check != test.check || f.State != test.state {
			t.Errorf("%s: the first finding is %+v", test.wantWords, f)
		}
		for _, n := range s.status.Nodes {
			if strings.HasPrefix(f.Message, n.Name+" is ") && f.Check != "ring" && !slices.Contains(f.Nodes, n.Name) {
				t.Errorf("%+v does not list node %s", f, n.Name)
			}
		}
		rest := f.Message + " " + f.Help
		for word := range strings.FieldsSeq(test.wantWords) {
			_, after, found := strings.Cut(rest, word)
			if !found {
				t.Errorf("%+v does not match %q: missing word %q", f, test.wantWords, word)
				break
			}
			rest = after
		}
	}
}

// Applied changes are still listed as staged during the rebalance. The doctor must report the
// rebalance, and must not ask the operator to apply them.
func TestDiagnoseDuringRebalance(t *testing.T) {
	for _, waiting := range [][]string{nil, {"c is streaming 3 ranges"}} {
		s := healthyState()
		s.ring = &client.RingDescription{Moving: true, Waiting: waiting, Staged: make([]client.RingChange, 2)}
		found := slices.DeleteFunc(diagnose(s), func(f Finding) bool { return f.Check != "ring" })
		if len(found) != 1 || found[0].State != StateWarn ||
			!strings.HasPrefix(found[0].Message, "a rebalance is in progress") {
			t.Errorf("waiting for %q: got %+v, want only a warning about the rebalance", waiting, found)
		}
	}
}

func TestRejectedGossipIsReportedOnlyWhileItLasts(t *testing.T) {
	for ago, want := range map[time.Duration]int{gossipWindow - time.Second: 2, gossipWindow: 0} {
		s := healthyState()
		s.status.Nodes[0].Troubles = &client.NodeTroubles{
			ForeignGossip: 1, ForeignGossipAgo: ago, RejectedNodes: 1, RejectedNodesAgo: ago,
		}
		if got := checkGossip(&s); len(got) != want {
			t.Errorf("%v after the last rejection: got %v, want %d findings", ago, got, want)
		}
	}
}

// A plain replication factor above seven would be refused.
func TestAdviceForRecordsOfWideBucket(t *testing.T) {
	findings := txnRecordReplicationFindings([]client.Bucket{
		{Name: "_transactions", N: 7, Internal: true},
		{Name: "accounts", N: 8, Datacenters: client.Datacenters{"eu": 4, "us": 4}, Conflict: client.ConflictLinearizable},
	})
	if len(findings) != 1 || !strings.Contains(findings[0].Help, "eu=4,us=4") {
		t.Errorf("got %+v, want advice with the placement", findings)
	}
}
