package sim

import (
	"slices"
	"strings"

	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/history"
)

// Minimum sizes of the datacenter-aware quorums for five owners split 3:2 across two datacenters.
// The checkers use them as R and W: whenever R + W > N, the real quorums also intersect.
const (
	localQuorumSize = 2
	eachQuorumSize  = 4
)

// relayedValueBytes is a value size large enough that the coordinator sends a write to only one owner in
// a remote datacenter, which relays it to the others.
const relayedValueBytes = 4 << 10

// UseTwoDatacenters splits the nodes across two datacenters. All sessions use datacenter-aware
// consistency levels on a bucket replicated to every node.
func (p *Plan) UseTwoDatacenters() {
	rng := p.rng("datacenters")
	p.Zones = []string{"eu/1", "us/1", "eu/2", "us/2", "eu/3"}
	p.Buckets = []Bucket{
		{Name: "wide", Policy: history.Siblings, N: p.Nodes, NumContendedItems: p.Buckets[0].NumContendedItems},
	}
	p.Sessions = slices.DeleteFunc(p.Sessions, func(s Session) bool { return s.Bucket == linearBucket })
	for i := range p.Sessions {
		s := &p.Sessions[i]
		s.Bucket, s.UseDatacenterLevels, s.Strict, s.UseClientLibrary = "wide", true, true, false
		s.R, s.W = pick(rng, localQuorumSize, eachQuorumSize), pick(rng, localQuorumSize, eachQuorumSize)
		if s.SingleWriter {
			s.W = eachQuorumSize
		}
	}
}

// consistencyLevel returns the session's consistency level for a quorum of size n.
func (s *session) consistencyLevel(n int) *pb.Consistency {
	switch {
	case s.UseMajorityLevel:
		return quorum()
	case s.datacenterLevel(n) == history.LocalQuorum:
		return &pb.Consistency{Kind: &pb.Consistency_Level{Level: pb.Level_LEVEL_LOCAL_QUORUM}}
	case s.datacenterLevel(n) == history.EachQuorum:
		return &pb.Consistency{Kind: &pb.Consistency_Level{Level: pb.Level_LEVEL_EACH_QUORUM}}
	}
	return replicaCountLevel(n)
}

// datacenterLevel returns the session's datacenter-aware level for a quorum of size n, or "" if it has none.
func (s *session) datacenterLevel(n int) history.DatacenterLevel {
	switch {
	case s.UseDatacenterLevels && n == localQuorumSize:
		return history.LocalQuorum
	case s.UseDatacenterLevels && (n == eachQuorumSize || n == eachQuorumOfNine):
		return history.EachQuorum
	}
	return ""
}

// recordDatacenter notes where the successful last attempt of op had its quorum, if that was local.
func (s *session) recordDatacenter(op *history.Op) {
	if op.Level == history.LocalQuorum && s.libraryClient == nil && !s.UseBatches && s.Frames == nil {
		op.Datacenter, _, _ = strings.Cut(s.c.members[s.lastNode].cfg.Zone, "/")
	}
}

// quorum returns the majority consistency level.
func quorum() *pb.Consistency {
	return &pb.Consistency{Kind: &pb.Consistency_Level{Level: pb.Level_LEVEL_QUORUM}}
}
