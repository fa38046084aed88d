package leafhash

import (
	"math/rand/v2"
	"testing"
)

func TestMissingHashConfirmsNothing(t *testing.T) {
	some := Hash{1}
	if !some.Confirms(FromBytes(some.Bytes())) {
		t.Error("a hash does not confirm its own encoding")
	}
	for _, field := range [][]byte{nil, {1}, make([]byte, 16), append(some[:], 0)} {
		if h := FromBytes(field); h.Confirms(h) || h.Confirms(some) || some.Confirms(h) || h.Bytes() != nil {
			t.Errorf("the field %x counts as a hash", field)
		}
	}
}

func TestBreakerFollowsTheShareOfMismatches(t *testing.T) {
	const bucket, otherBucket, reads = 1, 2, 20_000
	var b Breaker
	rng := rand.New(rand.NewPCG(1, 2))
	for _, phase := range []struct{ mismatches, minAsked, maxAsked float64 }{
		{0, 1, 1}, {.2, .99, 1}, {1, .03, .04}, {.45, .03, .04}, {0, .9, .99},
	} {
		asked := 0
		for range reads {
			if b.Allow(bucket) {
				asked++
				b.Record(bucket, rng.Float64() >= phase.mismatches)
			}
			if !b.Allow(otherBucket) {
				t.Fatal("leaf hashes are off in another bucket")
			}
		}
		if share := float64(asked) / reads; share < phase.minAsked || share > phase.maxAsked {
			t.Errorf("%+v: %.3f of the reads asked for leaf hashes", phase, share)
		}
	}
}
