package doctor

import (
	"cmp"
	"context"
	"slices"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/ring"
)

// Finding is one result of a check.
type Finding struct {
	// Check is the name of the check, and State is StateOK, StateWarn or StateFail.
	Check, State string
	// Message describes the result. Help optionally suggests a fix, usually with a command to run.
	Message, Help string
	// Nodes lists the names of all nodes that the finding concerns, even if Message omits some.
	Nodes []string
}

// States of a finding. These values appear in JSON and raw output, and are CSS classes of the
// console.
const (
	StateOK   = "ok"
	StateWarn = "look"
	StateFail = "bad"
)

// clusterState is the cluster state that the checks examine. If the cluster has not been
// bootstrapped yet, only status is set.
type clusterState struct {
	status  *client.Status
	buckets []client.Bucket
	sized   []client.Bucket // the buckets with their sizes, if any has a quota
	ring    *client.RingDescription
	layout  *ring.Layout
	epoch   *ring.Epoch
	archive *client.Archive

	healing    *client.HealingForecast // nil if self-healing is off, or if healingErr is set
	healingErr error

	withSchemas []client.Bucket // the buckets with their schemas, if a member is silent

	indexes []bucketIndexes

	siblings *client.SiblingReport // nil if the counts are unavailable
}

// Cluster is the part of a client that the checks use. All of its calls are read-only.
type Cluster interface {
	Status(context.Context, ...client.CallOption) (*client.Status, error)
	Ring(context.Context, ...client.CallOption) (*client.Ring, error)
	ListBuckets(context.Context, ...client.CallOption) ([]client.Bucket, error)
	DescribeRing(context.Context, ...client.CallOption) (*client.RingDescription, error)
	ForecastSelfHealing(context.Context, ...client.CallOption) (*client.HealingForecast, error)
	Activity(context.Context, client.ActivityScope, ...client.CallOption) (*client.Activity, error)
	CheckArchive(context.Context, ...client.CallOption) (*client.Archive, error)
}

// RunChecks fetches the state of a cluster, runs all checks and returns the findings, most severe
// first.
func RunChecks(ctx context.Context, c Cluster) ([]Finding, error) {
	s, err := fetchClusterState(ctx, c)
	if err != nil {
		return nil, err
	}
	return diagnose(s), nil
}

// StatusWarnings returns warnings to display next to the table of nodes in a status report. They
// cover partitions and nodes that lack data, certificates and tokens that are about to expire, and
// security settings that differ between nodes. RunChecks reports the same problems. Unlike RunChecks,
// StatusWarnings leaves Finding.Check empty.
func StatusWarnings(s *client.Status) []Finding {
	return slices.Concat(partitionFindings(s), missingDataFindings(s), certificateFindings(s),
		expiringTokenFindings(s), securitySettingFindings(s))
}

// fetchClusterState fetches the cluster state that diagnose needs.
func fetchClusterState(ctx context.Context, c Cluster) (s clusterState, err error) {
	if s.status, err = c.Status(ctx); err != nil || len(s.status.ClusterID) == 0 {
		return s, err
	}
	routing, err := c.Ring(ctx) // unlike ListBuckets, it includes internal buckets
	if err != nil {
		return s, err
	}
	s.buckets = routing.Buckets
	if s.sized, err = fetchSizesForQuotas(ctx, c, routing); err != nil {
		return s, err
	}
	if len(silentMembers(s.status)) > 0 {
		if s.withSchemas, err = c.ListBuckets(ctx); err != nil {
			return s, err
		}
	}
	if routing.Epoch != nil {
		s.epoch, s.layout = routing.Epoch, routing.Epoch.Base
	}
	if s.ring, err = c.DescribeRing(ctx); err != nil {
		return s, err
	}
	if h := s.status.SelfHealing; h != nil && h.On {
		// The forecast waits longer for a slow member than the other calls, whose findings must not depend on it.
		s.healing, s.healingErr = c.ForecastSelfHealing(ctx)
	}
	s.indexes = fetchIndexes(ctx, c, &s)
	s.siblings = fetchSiblingReads(ctx, c)
	s.archive, err = c.CheckArchive(ctx)
	return s, err
}

// checks lists each check with its name and the message to show if it has no findings.
var checks = []struct {
	name      string
	run       func(*clusterState) []Finding
	okMessage string
}{
	{"access", checkAccess, "remote access is disabled (unless a local proxy forwards it), or it is protected by certificates or tokens"},
	{"certs", checkCertificates, "no certificate or CA of a live node is about to expire"},
	{"nodes", checkNodes, "all nodes are alive and ready"},
	{"outage", checkOutage, ""},
	{"limits", checkLimits, ""},
	{"network", checkNetwork, "no responding node reports a broken, lossy or slow link, or blocked UDP; routes from clients were not tested"},
	{"load", checkLoad, "no responding node is shedding load"},
	{"disks", checkDiskGrowth, "no responding node predicts that its disk will fill up"},
	{"caches", checkCaches, ""},
	{"gossip", checkGossip, "no responding node has received gossip from another cluster"},
	{"versions", checkVersions, "all nodes run the same Starling version"},
	{"settings", checkSharedSettings, ""},
	{"replicas", checkReplicas, "replicas are on separate nodes, and in separate zones if zones are configured"},
	{"failures", checkPlacements, "there are no buckets"},
	{"ring", checkRing, "no topology change is staged or in progress"},
	{"healing", checkSelfHealing, ""},
	{"losses", checkHealingLosses, ""},
	{"data", checkReplicaSync, "no responding node reports missing data or overdue repair"},
	{"gc", checkGC, "no responding node reports deleted or expired data to purge"},
	{"indexes", checkIndexOmissions, ""},
	{"counters", checkCounters, ""},
	{"siblings", checkSiblings, ""},
	{"quotas", checkQuotas, ""},
	{"backups", checkBackups, ""},
}

// diagnose runs all checks and returns the findings, most severe first.
func diagnose(s clusterState) (all []Finding) {
	if len(s.status.ClusterID) == 0 {
		return bootstrapFindings(&s)
	}
	for _, c := range checks {
		found := c.run(&s)
		if len(found) == 0 && c.okMessage != "" {
			found = []Finding{{State: StateOK, Message: c.okMessage}}
		}
		for _, f := range found {
			f.Check = c.name
			all = append(all, f)
		}
	}
	rank := map[string]int{StateFail: 0, StateWarn: 1, StateOK: 2}
	slices.SortStableFunc(all, func(a, b Finding) int { return cmp.Compare(rank[a.State], rank[b.State]) })
	return all
}
