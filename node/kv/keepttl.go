package kv

import (
	"encoding/binary"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/rpcerr"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// resolveWriteTTL returns the TTL of a put or a counter increment. keep is true if the request asks
// to keep the item's current expiration time, in which case ttl applies only if the item has no
// value yet.
func resolveWriteTTL(b *metadata.Bucket, t *pb.TimeToLive) (ttl time.Duration, keep bool, err error) {
	if t.GetKeep() == nil {
		ttl, err = resolveTTL(b, t)
		return ttl, false, err
	}
	if guard, ok := t.GetKind().(*pb.TimeToLive_None); !ok || guard.None {
		return 0, false, rpcerr.Invalid(pb.Reason_REASON_INVALID_ARGUMENT,
			"invalid TTL: ttl.keep requires ttl.none to be explicitly set to false (this prevents older Starling releases from silently ignoring ttl.keep)")
	}
	var initial pb.TimeToLive
	switch k := t.GetKeep().GetInitial().(type) {
	case *pb.KeepTimeToLive_Ms:
		initial.Kind = &pb.TimeToLive_Ms{Ms: k.Ms}
	case *pb.KeepTimeToLive_None:
		initial.Kind = &pb.TimeToLive_None{None: k.None}
	}
	ttl, err = resolveTTL(b, &initial)
	return ttl, true, err
}

// writeTTLProto is the inverse of resolveWriteTTL, for any bucket.
func writeTTLProto(ttl time.Duration, keep bool) *pb.TimeToLive {
	switch {
	case keep && ttl == 0:
		return &pb.TimeToLive{Kind: &pb.TimeToLive_None{}, Keep: &pb.KeepTimeToLive{Initial: &pb.KeepTimeToLive_None{None: true}}}
	case keep:
		initial := &pb.KeepTimeToLive_Ms{Ms: ttl.Milliseconds()}
		return &pb.TimeToLive{Kind: &pb.TimeToLive_None{}, Keep: &pb.KeepTimeToLive{Initial: initial}}
	case ttl == 0:
		return &pb.TimeToLive{Kind: &pb.TimeToLive_None{None: true}}
	}
	return &pb.TimeToLive{Kind: &pb.TimeToLive_Ms{Ms: ttl.Milliseconds()}}
}

// A put that keeps the TTL may find that the value which its client read has expired or was deleted since. The put
// must then expire when that value would have, or it could make it permanent. But a client that read no value is
// creating the item, and its history covers the same versions. The context of an expiring value therefore has a prefix:
//
//	expiringContextFormat(1) expiration time in Unix milliseconds(8) sealed token
//
// The prefix needs no tag, because a writer may choose any TTL anyway.
const (
	expiringContextFormat     = 2 // a sealed token begins with 1
	expiringContextPrefixSize = 1 + 8
)

// encodeReadContext is like encodeContextToken, for a client that sees the values of state that are live at asOf.
func (s *Service) encodeReadContext(policy causal.Policy, item causal.ItemKey, state causal.State, asOf causal.HLC) []byte {
	token := s.encodeContextToken(policy, item, state)
	if policy == causal.Linear || policy == causal.Counter { // one refuses such a put, and the other has no TTLs
		return token
	}
	ttl := state.RemainingTTL(asOf, 0)
	if ttl == 0 || !s.clusterMetadata.Snapshot().MembersSupport(metadata.ExpiringContextFeatureLevel) {
		return token
	}
	return withContextExpiry(token, asOf.Millis()+ttl.Milliseconds())
}

// withContextExpiry adds an expiration time to a sealed token, unless the time is 0.
func withContextExpiry(sealed []byte, expiresMillis int64) []byte {
	if expiresMillis == 0 {
		return sealed
	}
	token := append(make([]byte, 0, expiringContextPrefixSize+len(sealed)), expiringContextFormat)
	return append(binary.BigEndian.AppendUint64(token, uint64(expiresMillis)), sealed...)
}

// cutContextExpiry is the inverse of withContextExpiry.
func cutContextExpiry(token []byte) (sealed []byte, expiresMillis int64) {
	if len(token) <= expiringContextPrefixSize || token[0] != expiringContextFormat {
		return token, 0
	}
	return token[expiringContextPrefixSize:], int64(binary.BigEndian.Uint64(token[1:]))
}

// openContext verifies a client's context token, and returns its history.
func (s *Service) openContext(item causal.ItemKey, token []byte) (causal.Past, error) {
	sealed, _ := cutContextExpiry(token)
	return s.sealerProvider.Sealer().Open(item, sealed)
}

// ttlIfAbsent returns the TTL that a put with the given context gets if it keeps the TTL, but finds no value.
// initial is the TTL for a new item.
func ttlIfAbsent(token []byte, initial time.Duration, now time.Time) time.Duration {
	_, expiresMillis := cutContextExpiry(token)
	if expiresMillis <= 0 {
		return initial
	}
	return time.Duration(min(max(expiresMillis-now.UnixMilli(), 1), causal.MaxTTL.Milliseconds())) * time.Millisecond
}
