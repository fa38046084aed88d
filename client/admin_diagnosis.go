package client

import (
	"cmp"
	"slices"
	"time"

	pb "github.com/starling-db/starling/proto/starling/v1"
)

// PartitionHealth counts the partitions that lack replicas for at least one bucket, as seen by the
// responding node.
type PartitionHealth struct {
	// UnderReplicated is the number of partitions with an owner that is down, streaming or rebuilding.
	// All partitions of such an owner count until it has finished.
	UnderReplicated int
	// Unavailable is the number of partitions with too few live owners for a strict quorum at a
	// bucket's R or W. A sloppy quorum may still succeed.
	Unavailable int
	// UnavailableBuckets holds the sorted names of the buckets that have unavailable partitions.
	UnavailableBuckets []string
}

// LinkTrouble is one member's report that it cannot reach another member, or reaches it poorly.
// Members do not report links to nodes that are dead or stopped.
type LinkTrouble struct {
	// From is the name of the reporting member, and To is the name of the other one.
	From, To string
	// Liveness is the state of To as seen by From.
	Liveness Liveness
	// Silent is how long all pings have been failing. It is 0 unless several in a row have failed.
	Silent time.Duration
	// Loss is the fraction of the recent pings that failed or were delayed as by a retransmission. It is
	// 0 unless it is far higher than on the other links of From.
	Loss float64
	// RoundTrip and MinRoundTrip are the median and the shortest recent ping time. They are 0 unless To
	// is far slower than the other nodes of its datacenter.
	RoundTrip, MinRoundTrip time.Duration
	// UDPBlocked is true if To answers gossip probes over TCP but not over UDP.
	UDPBlocked bool
}

// ExpiringToken describes a token, an access key or a client certificate that is in use and expires soon.
type ExpiringToken struct {
	// User and ID identify the token. They are empty unless the caller is that user or has the admin
	// permission.
	User, ID string
	// Expires is when the token expires.
	Expires time.Time
	// AccessKey is true if the token is used as a DynamoDB access key.
	AccessKey bool
	// Certificate is true for a client certificate, which has no ID.
	Certificate bool
}

func partitionHealthFromProto(h *pb.PartitionHealth) *PartitionHealth {
	if h == nil {
		return nil
	}
	return &PartitionHealth{
		UnderReplicated: int(h.UnderReplicated), Unavailable: int(h.Unavailable), UnavailableBuckets: h.UnavailableBuckets,
	}
}

func linkTroublesFromProto(status *pb.StatusResponse) (links []LinkTrouble) {
	names := make(map[string]string, len(status.Nodes))
	for _, n := range status.Nodes {
		names[string(n.Id)] = n.Name
	}
	for _, n := range status.Nodes {
		for _, l := range n.GetTroubles().GetLinks() {
			if to, known := names[string(l.NodeId)]; known {
				links = append(links, LinkTrouble{
					From: n.Name, To: to, Liveness: Liveness(l.Liveness), Silent: durationFromMillis(l.SilentMs),
					Loss: l.Loss, RoundTrip: time.Duration(l.RoundTripUs) * time.Microsecond,
					MinRoundTrip: time.Duration(l.MinRoundTripUs) * time.Microsecond, UDPBlocked: l.UdpBlocked,
				})
			}
		}
	}
	return links
}

// expiringTokensFromProto merges the reports of all nodes.
func expiringTokensFromProto(status *pb.StatusResponse) (tokens []ExpiringToken) {
	for _, n := range status.Nodes {
		for _, t := range n.GetTroubles().GetExpiringTokens() {
			tokens = append(tokens, ExpiringToken{
				User: t.User, ID: t.Id, Expires: time.UnixMilli(t.ExpiresMs), AccessKey: t.AccessKey, Certificate: t.Certificate,
			})
		}
	}
	compare := func(a, b ExpiringToken) int {
		return cmp.Or(a.Expires.Compare(b.Expires), cmp.Compare(a.ID, b.ID), cmp.Compare(a.User, b.User))
	}
	slices.SortStableFunc(tokens, compare)
	return slices.CompactFunc(tokens, func(a, b ExpiringToken) bool { return compare(a, b) == 0 })
}
