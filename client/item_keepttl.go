package client

import (
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// KeepTTL makes a write preserve the expiration time of the item's current value. If the item has
// siblings, the latest expiration time is used. If the current value has no TTL, the new one has
// none either.
//
// If the item has no value, [TTL], [NoTTL] or the bucket's default applies. Combining KeepTTL with
// TTL therefore sets the TTL only when the write creates the item, which is useful for rate
// limiting:
//
//	c.Add(ctx, "limits", key, 1, client.TTL(time.Minute), client.KeepTTL())
func KeepTTL() CallOption {
	return func(o *callOptions) {
		if o.ttl.GetKeep() == nil {
			o.ttl = keepTTLProto(o.ttl)
		}
	}
}

// combineWithKeepTTL returns the TTL to send when the caller asks for the TTL t. Without KeepTTL,
// the result is t. With KeepTTL, the result preserves an existing value's expiration time, and
// applies t only if the item has no value.
func (o *callOptions) combineWithKeepTTL(t *pb.TimeToLive) *pb.TimeToLive {
	if o.ttl.GetKeep() != nil {
		return keepTTLProto(t)
	}
	return t
}

// keepTTLProto returns a TTL that preserves an existing item's expiration time and uses initial for
// a new item.
func keepTTLProto(initial *pb.TimeToLive) *pb.TimeToLive {
	keep := &pb.KeepTimeToLive{}
	switch k := initial.GetKind().(type) {
	case *pb.TimeToLive_Ms:
		keep.Initial = &pb.KeepTimeToLive_Ms{Ms: k.Ms}
	case *pb.TimeToLive_None:
		keep.Initial = &pb.KeepTimeToLive_None{None: k.None}
	}
	// The protocol requires None to be explicitly false beside Keep.
	return &pb.TimeToLive{Kind: &pb.TimeToLive_None{None: false}, Keep: keep}
}
