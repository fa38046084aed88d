package sim

import (
	"slices"

	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/history"
)

// Minimum sizes of the datacenter-aware quorums for five owners split 3:2 across two datacenters.
// The checkers use them as R and W: whenever R + W > N, the real quorums also intersect.
const (
	localQuorumSize = 2
	eachQuorumSize  = 4
)

// relayedBytes is a value size large enough that the coordinator sends a write to only one owner in
// a remote datacenter, which relays it to the others.
const relayedBytes = 4 << 10

// InDatacenters splits the nodes across two datacenters. All sessions use datacenter-aware
// consistency levels on a bucket replicated to every node.
func (p *Plan) InDatacenters() {
	rng := p.rng("datacenters")
	p.Zones = []string{"eu/1", "us/1", "eu/2", "us/2", "eu/3"}
	p.Buckets = []Bucket{{Name: "wide", Policy: history.Siblings, N: p.Nodes, Items: p.Buckets[0].Items}}
	p.Sessions = slices.DeleteFunc(p.Sessions, func(s Session) bool { return s.Bucket == linearBucket })
	for i := range p.Sessions {
		s := &p.Sessions[i]
		s.Bucket, s.ByDatacenter, s.Strict, s.Library = "wide", true, true, false
		s.R, s.W = pick(rng, localQuorumSize, eachQuorumSize), pick(rng, localQuorumSize, eachQuorumSize)
		if s.Register {
			s.W = eachQuorumSize
		}
	}
}

// level returns the session's consistency level for a quorum of size n.
func (s *session) level(n int) *pb.Consistency {
	switch {
	case s.ByMajority:
		return quorum()
	case s.ByDatacenter && n == localQuorumSize:
		return &pb.Consistency{Kind: &pb.Consistency_Level{Level: pb.Level_LEVEL_LOCAL_QUORUM}}
	case s.ByDatacenter && n == eachQuorumSize:
		return &pb.Consistency{Kind: &pb.Consistency_Level{Level: pb.Level_LEVEL_EACH_QUORUM}}
	}
	return replicas(n)
}

// quorum returns the majority consistency level.
func quorum() *pb.Consistency {
	return &pb.Consistency{Kind: &pb.Consistency_Level{Level: pb.Level_LEVEL_QUORUM}}
}
