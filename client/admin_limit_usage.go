package client

import pb "github.com/starling-db/starling/proto/starling/v1"

// LimitUsage is a node's usage of a resource that can run out during an outage.
type LimitUsage struct {
	// Node is the name of the node.
	Node string
	// Kind is "hint_bytes", "hint_bytes_per_target", "archive_spool", "bucket_metadata", "retry_marks" or
	// "counter_writers". Later releases may add kinds.
	Kind string
	// Subject is the target node for "hint_bytes_per_target", and the item's bucket for the last two kinds.
	Subject string
	// Used and Limit are counts for the last two kinds, and otherwise bytes. A counter has several limits, of
	// which Limit is the lowest.
	Used, Limit uint64
}

func limitUsageFromProto(nodes []*pb.NodeStatus) (out []LimitUsage) {
	for _, n := range nodes {
		for _, l := range n.GetTroubles().GetLimits() {
			out = append(out, LimitUsage{n.GetName(), l.GetKind(), l.GetSubject(), l.GetUsed(), l.GetLimit()})
		}
	}
	return out
}
