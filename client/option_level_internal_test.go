package client

import (
	"math"
	"testing"
)

// TestReplicaCountsSaturate checks that a replica count of 2^32 + 1 saturates instead of wrapping to
// 1.
func TestReplicaCountsSaturate(t *testing.T) {
	if math.MaxInt == math.MaxInt32 {
		t.Skip("an int cannot exceed a uint32 on this platform")
	}
	const many = min(1<<32+1, math.MaxInt)
	change := RingChange{N: many, Datacenters: Datacenters{"eu": many}}.proto()
	for what, got := range map[string]uint32{
		"W": Replicas(many).proto().GetReplicas(), "N": change.GetN(), "a datacenter's": change.GetDatacenters()["eu"],
	} {
		if got != 1<<32-1 {
			t.Errorf("%s: %d", what, got)
		}
	}
}

// TestRequiredOwners covers combinations of per-call and bucket consistency levels with three
// owners.
func TestRequiredOwners(t *testing.T) {
	for _, test := range []struct {
		call, bucket Level
		want         int
	}{
		// A bucket's R can exceed its number of owners if it had more replicas when R was set.
		{Default, Quorum, 2}, {Default, All, 3}, {Default, One, 1}, {Default, Replicas(5), 3},
		{Default, LocalQuorum, 0}, {Default, Default, 0}, {Default, invalidLevel, 0},
		{Quorum, One, 2}, {All, One, 3}, {Two, One, 2}, {Replicas(3), One, 3}, {Replicas(4), One, 0},
		{EachQuorum, One, 0}, {invalidLevel, One, 0},
	} {
		if got := test.call.requiredOwners(test.bucket, 3); got != test.want {
			t.Errorf("level %v with bucket level %v requires %d of 3 owners, want %d", test.call,
				test.bucket, got, test.want)
		}
	}
}
