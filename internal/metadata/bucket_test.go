package metadata

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/peerpb"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

func TestBucketIDs(t *testing.T) {
	seen := make(map[uint64]string)
	for i := range 1000 {
		for g := uint64(1); g < 5; g++ {
			name := fmt.Sprint("bucket", i)
			id := BucketID(name, g)
			if id == 0 || seen[id] != "" || id != BucketID(name, g) {
				t.Fatalf("the id of (%s, %d) is %d, as of %q", name, g, id, seen[id])
			}
			seen[id] = name
		}
	}
	// Data on disk is keyed by these IDs, so they must never change.
	if id := BucketID("default", 1); id != goldenDefaultID {
		t.Errorf("the id of default is %#x", id)
	}
}

func TestBucketSettingsFromProto(t *testing.T) {
	w, err := normalizeBucket(&pb.Bucket{Name: "b", N: 5, R: replicaCount(1), Conflict: pb.ConflictPolicy_CONFLICT_POLICY_LWW, Durability: pb.Durability_DURABILITY_MEMORY, TtlMs: 1500}, 5)
	if err != nil {
		t.Fatal(err)
	}
	b := newBucket(&peerpb.BucketEntry{Bucket: w, Generation: 3}, nil)
	if b.N != 5 || b.R != 1 || b.W != ring.Majority || b.Policy != causal.LastWriteWins || b.Sync || b.Generation != 3 || b.TTL != 1500*time.Millisecond {
		t.Errorf("resolved to %+v", b)
	}
	p := b.Proto()
	p.Name = "changed"
	if b.Name != "b" || b.Proto().GetName() != "b" {
		t.Error("the caller of Proto can change the bucket")
	}
}

func TestLevelsByDatacenterAreResolved(t *testing.T) {
	for wire, want := range map[pb.Level]int{
		pb.Level_LEVEL_LOCAL_ONE: ring.LocalOne, pb.Level_LEVEL_LOCAL_QUORUM: ring.LocalQuorum, pb.Level_LEVEL_EACH_QUORUM: ring.EachQuorum,
	} {
		w, err := normalizeBucket(&pb.Bucket{Name: "b", N: 1, R: namedLevel(wire), W: namedLevel(wire)}, 5)
		if err != nil {
			t.Fatal(err)
		}
		if b := newBucket(&peerpb.BucketEntry{Bucket: w, Generation: 1}, nil); b.R != want || b.W != want || !proto.Equal(b.Proto().GetW(), namedLevel(wire)) {
			t.Errorf("%v is resolved to %+v", wire, b)
		}
	}
}

func TestImpossibleSettingsAreRefused(t *testing.T) {
	for what, in := range map[string]*pb.Bucket{
		"no name":         {},
		"a long name":     {Name: strings.Repeat("x", 256)},
		"invalid UTF-8":   {Name: "a\xff"},
		"control char":    {Name: "a\nb"},
		"n above members": {Name: "b", N: 6},
		"n above 7":       {Name: "b", N: 1 << 31},
		"r above n":       {Name: "b", N: 2, R: replicaCount(3)},
		"w of 0":          {Name: "b", W: replicaCount(0)},
		"w three of one":  {Name: "b", N: 1, W: namedLevel(pb.Level_LEVEL_THREE)},
		"unknown level":   {Name: "b", R: namedLevel(77)},
		"huge r":          {Name: "b", R: replicaCount(1<<32 - 1)},
		"conflict":        {Name: "b", Conflict: 9},
		"durability":      {Name: "b", Durability: 9},
		"negative ttl":    {Name: "b", TtlMs: -1},
		"ttl above max":   {Name: "b", TtlMs: causal.MaxTTL.Milliseconds() + 1},
		"huge ttl":        {Name: "b", TtlMs: 1<<63 - 1},
	} {
		if _, err := normalizeBucket(in, 5); !errors.Is(err, ErrInvalidBucketSettings) {
			t.Errorf("%s: %v", what, err)
		}
	}
	for _, name := range []string{"b", strings.Repeat("x", 255), "größe 🐦", "\ufffd"} {
		if _, err := normalizeBucket(&pb.Bucket{Name: name}, 5); err != nil {
			t.Errorf("name %q: %v", name, err)
		}
	}
}

func replicaCount(n uint32) *pb.Consistency {
	return &pb.Consistency{Kind: &pb.Consistency_Replicas{Replicas: n}}
}

func namedLevel(l pb.Level) *pb.Consistency {
	return &pb.Consistency{Kind: &pb.Consistency_Level{Level: l}}
}

func TestResolveTTL(t *testing.T) {
	ms := func(n int64) *pb.TimeToLive { return &pb.TimeToLive{Kind: &pb.TimeToLive_Ms{Ms: n}} }
	none := func(b bool) *pb.TimeToLive { return &pb.TimeToLive{Kind: &pb.TimeToLive_None{None: b}} }
	for _, c := range []struct {
		in   *pb.TimeToLive
		want time.Duration
		ok   bool
	}{
		{nil, time.Hour, true},
		{&pb.TimeToLive{}, time.Hour, true},
		{none(true), 0, true},
		{none(false), 0, false},
		{ms(1), time.Millisecond, true},
		{ms(causal.MaxTTL.Milliseconds()), causal.MaxTTL, true},
		{ms(causal.MaxTTL.Milliseconds() + 1), 0, false},
		{ms(0), 0, false},
		{ms(-1), 0, false},
		{ms(-1 << 63), 0, false},
		{ms(1<<63 - 1), 0, false},
	} {
		if got, ok := ResolveTTL(c.in, time.Hour); got != c.want || ok != c.ok {
			t.Errorf("%v: %v, %t", c.in, got, ok)
		}
	}
}
