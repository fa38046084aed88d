package metadata

import (
	"context"
	"net"
	"slices"
	"time"
)

const (
	// seedLookupTimeout is the timeout for one DNS lookup of the first --join address.
	seedLookupTimeout = 10 * time.Second
	// seedLookupInterval is the minimum time between lookups.
	seedLookupInterval = time.Second
	// requiredSelfLookups applies if the first --join address did not resolve at startup. This node
	// then becomes the bootstrap node only after that many DNS answers have named it and no other
	// node. One answer is not enough, because a DNS server may rotate through several records.
	requiredSelfLookups = 3
)

// HostResolver looks up host names. *net.Resolver implements it.
type HostResolver interface {
	LookupHost(ctx context.Context, host string) ([]string, error)
}

// SeedResolver uses DNS to determine whether the first --join address refers to this node, which
// would make this node the bootstrap node. It implements FirstSeedChecker and is not safe for
// concurrent use.
//
// If two nodes both acted as the bootstrap node, they could split the votes or form two clusters.
// SeedResolver therefore repeats the lookup only if the name did not resolve at startup. It gives
// up as soon as an answer shows that the name may refer to another node.
type SeedResolver struct {
	Resolver HostResolver
	// ExpectedMembers and JoinAddrs are the values of --bootstrap-expect and --join.
	ExpectedMembers int
	JoinAddrs       []string
	GossipAddr      string // this node's advertised gossip address

	nextLookup          time.Time // earliest time at which IsSelf queries DNS again
	resolvedToOtherNode bool      // a DNS answer has named another node
	numSelfLookups      int       // number of DNS answers that named this node
}

// IsSelfAtStartup reports whether this node is the bootstrap node; see IsBootstrapNode.
func (r *SeedResolver) IsSelfAtStartup(ctx context.Context) bool {
	return IsBootstrapNode(ctx, r.ExpectedMembers, r.JoinAddrs, r.GossipAddr, r.lookup)
}

// IsSelf reports whether repeated DNS lookups have confirmed that the first --join address refers
// only to this node. It implements FirstSeedChecker.
func (r *SeedResolver) IsSelf(ctx context.Context) bool {
	if r.resolvedToOtherNode || time.Now().Before(r.nextLookup) {
		return false
	}
	if IsBootstrapNode(ctx, r.ExpectedMembers, r.JoinAddrs, r.GossipAddr, r.lookup) {
		r.numSelfLookups++
	}
	return !r.resolvedToOtherNode && r.numSelfLookups >= requiredSelfLookups
}

// lookup resolves host, and sets r.resolvedToOtherNode if the answer may refer to another node.
func (r *SeedResolver) lookup(ctx context.Context, host string) ([]string, error) {
	ctx, cancel := context.WithTimeout(ctx, seedLookupTimeout)
	defer cancel()
	ips, err := r.Resolver.LookupHost(ctx, host)
	r.nextLookup = time.Now().Add(seedLookupInterval)
	if ownHost, _, _ := net.SplitHostPort(r.GossipAddr); err == nil && !resolvesOnlyToSelf(ips, ownHost) {
		r.resolvedToOtherNode = true
	}
	return ips, err
}

// resolvesOnlyToSelf reports whether the DNS answer ips appears to name only this host: it contains
// ownIP, and has at most one IPv4 and one IPv6 address.
func resolvesOnlyToSelf(ips []string, ownIP string) bool {
	ipByFamily := make(map[bool]string)
	for _, ip := range ips {
		isV4 := net.ParseIP(ip).To4() != nil
		if other, ok := ipByFamily[isV4]; ok && other != ip {
			return false
		}
		ipByFamily[isV4] = ip
	}
	return slices.Contains(ips, ownIP)
}
