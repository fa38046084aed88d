package restore

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/starling-db/starling/internal/metadata"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

// DestinationOccupiedError means that an existing bucket cannot be the destination of a restore.
type DestinationOccupiedError struct {
	Bucket string
	// Reason completes the sentence "the bucket already exists and ...".
	Reason string
}

func (e *DestinationOccupiedError) Error() string {
	return fmt.Sprintf("bucket %q already exists and %s", e.Bucket, e.Reason)
}

// AdaptSettings returns the settings of a restored bucket, and one sentence for each way in which
// they differ from the archived settings. existing is the empty destination bucket, or nil if the
// restore creates it. members is the size of the cluster. canPlace is true if the cluster can give a
// new bucket the archived replicas per datacenter.
//
// An existing bucket takes the archived settings, except for its conflict policy and replication
// factor, which a restore cannot change. The error is a *DestinationOccupiedError if the policy
// differs, or if the bucket has fewer replicas than a new bucket would have. The default bucket is
// exempt from the second rule because it cannot be dropped. So is a bucket with replicas per
// datacenter if the archived ones are impossible, as after an evacuation.
func AdaptSettings(archived, existing *pb.Bucket, members int, canPlace bool) (*pb.Bucket, []string, error) {
	b := proto.CloneOf(archived)
	b.Id, b.CreatedHlc, b.AlteredHlc, b.NextN, b.Datacenters, b.NextDatacenters = 0, 0, 0, 0, nil, nil
	b.N = min(archived.GetN(), uint32(members))
	b.SharedGroup = 0
	if canPlace {
		b.Datacenters = maps.Clone(archived.GetDatacenters())
	} else {
		b.N = min(b.N, ring.MaxReplicas)
	}
	if wanted := min(max(archived.GetN(), archived.GetWantedN()), ring.MaxReplicas); wanted > b.N && len(b.Datacenters) == 0 {
		// This cluster or the archived one has too few members for the bucket.
		b.N, b.WantedN = min(wanted, uint32(members)), wanted
	}
	if existing != nil {
		if !canPlace && len(archived.GetDatacenters()) > 0 && len(existing.GetDatacenters()) > 0 {
			b.N = existing.GetN()
		}
		if err := checkDestinationSettings(b, existing); err != nil {
			return nil, nil, err
		}
		b.N, b.WantedN, b.Datacenters = existing.GetN(), existing.GetWantedN(), existing.GetDatacenters()
	}
	var notes []string
	switch n, archivedValue := b.GetN(), archived.GetN(); {
	case n < archivedValue && int(n) == members:
		notes = append(notes, fmt.Sprintf("N is lowered from %d to %d, the number of nodes in this cluster",
			archivedValue, n))
	case n < archivedValue && existing == nil:
		notes = append(notes, fmt.Sprintf("N is lowered from %d to %d, the maximum without replicas per datacenter",
			archivedValue, n))
	case n > archivedValue && existing == nil:
		notes = append(notes, fmt.Sprintf("N is raised from %d to %d, because the archived cluster had too few nodes",
			archivedValue, n))
	case n != archivedValue:
		notes = append(notes, fmt.Sprintf(
			"N is %d instead of %d because the bucket already exists; starling cluster replicas changes it",
			n, archivedValue))
	}
	if archivedValue := archived.GetDatacenters(); len(archivedValue) > 0 &&
		!maps.Equal(archivedValue, b.GetDatacenters()) {
		notes = append(notes, fmt.Sprintf(
			"the replicas per datacenter (%s) are not restored; starling cluster replicas sets them",
			placementText(archivedValue)))
	}
	return b, append(notes, adaptQuorums(b, int(archived.GetN()))...), nil
}

// checkDestinationSettings returns a *DestinationOccupiedError if the settings of an existing
// bucket prevent a restore into it.
func checkDestinationSettings(want, existing *pb.Bucket) error {
	var differences []string
	if have, want := existing.GetConflict(), want.GetConflict(); have != want {
		differences = append(differences,
			fmt.Sprintf("a different conflict policy (%s instead of %s)", policyText(have), policyText(want)))
	}
	if existing.GetN() < want.GetN() && existing.GetName() != metadata.DefaultBucket {
		differences = append(differences, fmt.Sprintf("fewer replicas (N=%d instead of %d)",
			existing.GetN(), want.GetN()))
	}
	if len(differences) == 0 {
		return nil
	}
	return &DestinationOccupiedError{existing.GetName(), "has " + strings.Join(differences, " and ")}
}

// adaptQuorums adjusts b's R and W after its replication factor has changed from oldN. If the read
// and write quorums overlapped before, they still overlap afterwards.
func adaptQuorums(b *pb.Bucket, oldN int) (notes []string) {
	n := int(b.GetN())
	r, _ := metadata.ResolveConsistency(b.GetR(), ring.MaxPlacedReplicas)
	w, _ := metadata.ResolveConsistency(b.GetW(), ring.MaxPlacedReplicas)
	overlap := func(n int) bool { return ring.RequiredResponses(r, n)+ring.RequiredResponses(w, n) > n }
	if overlap(oldN) && !overlap(n) && !ring.IsPerDatacenter(r) && !ring.IsPerDatacenter(w) {
		quorum := &pb.Consistency{Kind: &pb.Consistency_Level{Level: pb.Level_LEVEL_QUORUM}}
		b.R, b.W = quorum, proto.CloneOf(quorum)
		return []string{fmt.Sprintf("R and W are quorum instead of %d and %d, so that they still overlap with N=%d",
			ring.RequiredResponses(r, oldN), ring.RequiredResponses(w, oldN), n)}
	}
	lower := func(name string, level int, setting **pb.Consistency) {
		if level > n {
			*setting = &pb.Consistency{Kind: &pb.Consistency_Replicas{Replicas: uint32(n)}}
			notes = append(notes, fmt.Sprintf("%s is lowered from %d to %d", name, level, n))
		}
	}
	lower("R", r, &b.R)
	lower("W", w, &b.W)
	return notes
}

func policyText(p pb.ConflictPolicy) string {
	if p == pb.ConflictPolicy_CONFLICT_POLICY_LINEAR {
		return "linearizable"
	}
	return strings.ToLower(strings.TrimPrefix(p.String(), "CONFLICT_POLICY_"))
}

// placementText formats the replica count of each datacenter, for example "east=2, west=1".
func placementText(replicas map[string]uint32) string {
	var parts []string
	for _, datacenter := range slices.Sorted(maps.Keys(replicas)) {
		parts = append(parts, fmt.Sprintf("%s=%d", datacenter, replicas[datacenter]))
	}
	return strings.Join(parts, ", ")
}
