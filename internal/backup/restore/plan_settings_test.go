package restore

import (
	"errors"
	"fmt"
	"maps"
	"strings"
	"testing"

	"github.com/starling-db/starling/internal/metadata"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

func TestAdaptSettingsKeepsPlacement(t *testing.T) {
	b, notes, err := AdaptSettings(&pb.Bucket{N: 2, Datacenters: ring.Centers{"eu": 2}}, nil, 3, true)
	if err != nil || len(notes) > 0 || b.GetDatacenters()["eu"] != 2 {
		t.Errorf("got %v, %q, %v; want eu=2 without notes", b, notes, err)
	}
}

func TestAdaptSettingsRemembersLoweredN(t *testing.T) {
	for _, c := range []struct{ n, wanted, members, restoredN, restoredWanted uint32 }{
		{5, 0, 3, 3, 5}, {3, 0, 1, 1, 3}, {1, 3, 2, 2, 3}, {1, 3, 5, 3, 3}, {1, 1, 5, 1, 1}, {1, 0, 5, 1, 0},
	} {
		b, _, err := AdaptSettings(&pb.Bucket{N: c.n, WantedN: c.wanted}, nil, int(c.members), false)
		if err != nil || b.GetN() != c.restoredN || b.GetWantedN() != c.restoredWanted {
			t.Errorf("%+v: got %v, %v", c, b, err)
		}
	}
}

func TestAdaptSettings(t *testing.T) {
	count := func(n uint32) *pb.Consistency { return &pb.Consistency{Kind: &pb.Consistency_Replicas{Replicas: n}} }
	level := func(l pb.Level) *pb.Consistency { return &pb.Consistency{Kind: &pb.Consistency_Level{Level: l}} }
	quorum, lww := level(pb.Level_LEVEL_QUORUM), pb.ConflictPolicy_CONFLICT_POLICY_LWW
	for name, c := range map[string]struct {
		archived, existing *pb.Bucket
		members            int
		n, r, w            int
		wantNotes, wantErr string
	}{
		"unchanged": {archived: &pb.Bucket{N: 3, R: count(1), W: level(pb.Level_LEVEL_ALL)}, members: 5, n: 3, r: 1, w: ring.All},
		"smaller cluster": {archived: &pb.Bucket{N: 5, R: count(1), W: count(5)}, members: 3, n: 3, r: 1, w: 3,
			wantNotes: "N is lowered from 5 to 3, the number of nodes in this cluster|W is lowered from 5 to 3"},
		"named level": {archived: &pb.Bucket{N: 3, R: level(pb.Level_LEVEL_TWO), W: quorum}, members: 1, n: 1, r: 1, w: ring.Majority,
			wantNotes: "N is lowered from 3 to 1, the number of nodes in this cluster|R is lowered from 2 to 1"},
		"datacenters": {archived: &pb.Bucket{N: 3, R: quorum, W: quorum, Datacenters: map[string]uint32{"b": 1, "a": 2}},
			members: 3, n: 3, r: ring.Majority, w: ring.Majority,
			wantNotes: "the replicas per datacenter (a=2, b=1) are not restored; starling cluster replicas sets them"},
		"nine replicas": {archived: &pb.Bucket{N: 9, R: count(2), W: count(8), Datacenters: map[string]uint32{"a": 5, "b": 4}},
			members: 12, n: 7, r: 2, w: 7,
			wantNotes: "N is lowered from 9 to 7, the maximum without replicas per datacenter|" +
				"the replicas per datacenter (a=5, b=4) are not restored; starling cluster replicas sets them|W is lowered from 8 to 7"},
		"evacuated": {archived: &pb.Bucket{N: 3, R: quorum, W: quorum, Datacenters: map[string]uint32{"us": 3}},
			existing: &pb.Bucket{N: 2, Datacenters: map[string]uint32{"eu": 2}}, members: 5, n: 2, r: ring.Majority, w: ring.Majority,
			wantNotes: "N is 2 instead of 3 because the bucket already exists; starling cluster replicas changes it|" +
				"the replicas per datacenter (us=3) are not restored; starling cluster replicas sets them"},
		"more replicas": {archived: &pb.Bucket{N: 3, R: count(2), W: count(2)}, existing: &pb.Bucket{N: 5}, members: 5,
			n: 5, r: ring.Majority, w: ring.Majority,
			wantNotes: "N is 5 instead of 3 because the bucket already exists; starling cluster replicas changes it|" +
				"R and W are quorum instead of 2 and 2, so that they still overlap with N=5"},
		"default with fewer replicas": {archived: &pb.Bucket{N: 5, R: count(2), W: count(4)},
			existing: &pb.Bucket{Name: metadata.DefaultBucket, N: 3}, members: 5, n: 3, r: 2, w: 3,
			wantNotes: "N is 3 instead of 5 because the bucket already exists; starling cluster replicas changes it|W is lowered from 4 to 3"},
		"refused": {archived: &pb.Bucket{N: 3, Conflict: lww}, members: 3,
			existing: &pb.Bucket{Name: "b", N: 1, Conflict: pb.ConflictPolicy_CONFLICT_POLICY_SIBLINGS},
			wantErr:  `bucket "b" already exists and has a different conflict policy (siblings instead of lww) and fewer replicas (N=1 instead of 3)`},
	} {
		t.Run(name, func(t *testing.T) {
			b, notes, err := AdaptSettings(c.archived, c.existing, c.members, false)
			if c.wantErr != "" || err != nil {
				if !errors.As(err, new(*DestinationOccupiedError)) || fmt.Sprint(err) != c.wantErr {
					t.Fatalf("got error %v, want %q", err, c.wantErr)
				}
				return
			}
			r, _ := metadata.ResolveConsistency(b.GetR(), c.n)
			w, _ := metadata.ResolveConsistency(b.GetW(), c.n)
			if int(b.GetN()) != c.n || r != c.r || w != c.w || !maps.Equal(b.GetDatacenters(), c.existing.GetDatacenters()) {
				t.Errorf("got %v, want N=%d R=%d W=%d", b, c.n, c.r, c.w)
			}
			if got := strings.Join(notes, "|"); got != c.wantNotes {
				t.Errorf("got adjustments %q, want %q", got, c.wantNotes)
			}
		})
	}
}
