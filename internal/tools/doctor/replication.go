package doctor

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/tools/humanize"
)

// replicationLagFindings returns one finding for all buckets whose replication lag exceeds their RPO. An
// unknown lag is normal after a start, so it counts only while a member is down or a link is broken.
func replicationLagFindings(s *client.Status) []Finding {
	disrupted := slices.ContainsFunc(s.Links, isBroken) || slices.ContainsFunc(s.Nodes, func(n client.NodeStatus) bool {
		return n.Member && (n.Liveness == client.Dead || n.Liveness == client.Left)
	})
	var buckets []string
	var worst client.ReplicationLag
	for _, l := range s.Replication {
		if !l.ExceedsRPO() || l.SafeBefore.IsZero() && !disrupted {
			continue
		}
		if len(buckets) == 0 || l.Lag-l.RPO > worst.Lag-worst.RPO {
			worst = l
		}
		buckets = append(buckets, l.Bucket)
	}
	if len(buckets) == 0 {
		return nil
	}
	slices.Sort(buckets)
	verb, lag := "exceeds", humanize.Duration(worst.Lag)
	if worst.SafeBefore.IsZero() {
		verb, lag = "may exceed", "unknown"
	}
	return []Finding{{
		State:   StateWarn,
		Message: "the replication lag " + verb + " the RPO of " + joinBucketNames(slices.Compact(buckets)),
		Help: fmt.Sprintf("the lag of %s from %q is %s, and its RPO is %s: %s", worst.Bucket, worst.Datacenter, lag,
			humanize.Duration(worst.RPO), cmp.Or(worst.Reason, "check the links between the datacenters")),
	}}
}

// partitionFindings describes the partitions that lack replicas.
func partitionFindings(s *client.Status) []Finding {
	h := s.PartitionHealth
	if h == nil || h.UnderReplicated == 0 {
		return nil
	}
	f := Finding{
		State: StateWarn, Message: fmt.Sprintf("%d of %d partitions are under-replicated", h.UnderReplicated, s.Partitions),
	}
	if h.Unavailable > 0 {
		f.State = StateFail
		f.Message += fmt.Sprintf(", and %d unavailable for strict quorums in %s",
			h.Unavailable, joinBucketNames(h.UnavailableBuckets))
	}
	return []Finding{f}
}
