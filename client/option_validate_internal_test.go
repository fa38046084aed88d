package client

import (
	"testing"
	"time"

	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/ring"
)

// The client rejects exactly the options that a node rejects for a bucket with the maximum
// replication factor.
func TestClientValidationMatchesServer(t *testing.T) {
	for l := Level(-10); l <= 300; l++ {
		_, ok := metadata.ResolveConsistency(l.proto(), ring.MaxPlacedReplicas)
		if l == Default {
			ok = true // no level is sent, so the bucket's default applies
		}
		if refused := validateLevel("R", l) != nil; refused == ok {
			t.Errorf("level %d: rejected by the client %v, accepted by nodes %v", int(l), refused, ok)
		}
	}
	const longest = 36_500 * 24 * time.Hour
	for _, d := range []time.Duration{-longest, -time.Millisecond, -1, 0, 1, time.Millisecond, longest, longest + 1,
		1<<63 - 1, -1 << 63} {
		_, ok := metadata.ResolveTTL(ttlProto(d), 0)
		if refused := validateTTL(ttlProto(d)) != nil; refused == ok {
			t.Errorf("TTL %v: rejected by the client %v, accepted by nodes %v", d, refused, ok)
		}
	}
	if validateTTL(nil) != nil || validateTTL(noTTLProto()) != nil {
		t.Error("an unset TTL or NoTTL was rejected")
	}
}
