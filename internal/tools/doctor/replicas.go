package doctor

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/ring"
)

// checkReplicas examines the owners in the ring. Counting nodes and zones would miss a placement that names
// datacenters, and a --zone that the ring has not adopted.
func checkReplicas(s *clusterState) (findings []Finding) {
	if s.epoch == nil {
		return nil
	}
	var underReplicated, sharedZone []string
	flawsByGroup := map[int]replicaFlaws{}
	for _, b := range s.buckets {
		group := s.replicationGroup(b)
		flaws, known := flawsByGroup[group]
		if !known {
			flaws = findReplicaFlaws(s.epoch, group)
			flawsByGroup[group] = flaws
		}
		switch {
		case flaws.tooFew:
			underReplicated = append(underReplicated, b.Name)
		case flaws.shareZone:
			sharedZone = append(sharedZone, b.Name)
		case b.N == 1:
			findings = append(findings, Finding{
				State:   StateWarn,
				Message: "bucket " + b.Name + " has a replication factor of 1, so a single disk failure loses data",
				Help: "run starling cluster replicas " + quoteArgs(b.Name, "3") +
					", then run starling cluster plan",
			})
		}
	}
	if len(underReplicated) > 0 {
		findings = append(findings, underReplicationFinding(s.layout, underReplicated))
	}
	if len(sharedZone) > 0 {
		findings = append(findings, sharedZoneFindings(s, sharedZone)...)
	}
	return append(findings, txnRecordReplicationFindings(s.buckets)...)
}

func (s *clusterState) replicationGroup(b client.Bucket) int {
	return s.epoch.Column(b.ID, cmp.Or(b.SharedGroup, b.N))
}

// replicaFlaws describes the worst partitions of a replication group.
type replicaFlaws struct{ tooFew, shareZone bool }

func findReplicaFlaws(e *ring.Epoch, group int) (flaws replicaFlaws) {
	var zones []string
	for p := range e.Partitions() {
		zones = zones[:0]
		for _, id := range e.Owners(p, group) {
			m, _ := e.Base.Member(id)
			flaws.shareZone = flaws.shareZone || slices.Contains(zones, m.Zone)
			zones = append(zones, m.Zone)
		}
		flaws.tooFew = flaws.tooFew || len(zones) < e.Replicas(group)
	}
	return flaws
}

func underReplicationFinding(l *ring.Layout, buckets []string) Finding {
	f := Finding{
		State: StateFail, Message: fmt.Sprintf("the replication factor of %s exceeds the number of nodes (%d)",
			joinBucketNames(buckets), len(l.Members())),
		Help: "start more nodes, and add them with starling cluster join NAME",
	}
	if len(l.Datacenters()) > 1 {
		f.Message = "the placement of " + joinBucketNames(buckets) + " needs more nodes than its datacenters have"
		f.Help += "; for the placements, run starling bucket list"
	}
	return f
}

// sharedZoneFindings reports nothing for a cluster that does not use zones.
func sharedZoneFindings(s *clusterState, buckets []string) []Finding {
	inRing, configured := map[string]bool{}, map[string]bool{}
	var unadopted []string
	for _, n := range s.status.Nodes {
		if m, isMember := s.layout.Member(n.ID); isMember {
			inRing[m.Zone], configured[n.Zone] = true, true
			if n.Zone != m.Zone {
				unadopted = append(unadopted, n.Name)
			}
		}
	}
	risk := "a single zone failure can affect two replicas of the same item in " + joinBucketNames(buckets)
	switch {
	case len(configured) > len(inRing):
		return []Finding{{
			State: StateWarn, Message: "the ring has not adopted the --zone of " + joinNames(unadopted) + ", so " + risk,
			Help: "run starling cluster zone " + quoteArgs(unadopted[0]) + " and the same for any other such node, " +
				"then run starling cluster plan",
			Nodes: unadopted,
		}}
	case len(inRing) == 1:
		return nil
	case len(s.layout.Datacenters()) > 1:
		return []Finding{{
			State: StateWarn, Message: "a datacenter has more replicas than zones, so " + risk,
			Help: "add nodes in another zone of that datacenter; for the placements, run starling bucket list",
		}}
	}
	return []Finding{{
		State: StateWarn, Message: fmt.Sprintf("the cluster has only %d zones, so %s", len(inRing), risk),
		Help: "add nodes in another zone",
	}}
}
