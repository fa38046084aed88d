package client

import (
	"time"

	"github.com/starling-db/starling/causal"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

func dotFromProto(d *pb.Dot) Dot {
	return Dot{Actor: causal.Actor(d.GetActor()), HLC: causal.HLC(d.GetHlc())}
}

// ttlProto converts d to whole milliseconds, rounding away from zero. It does not validate the
// result.
func ttlProto(d time.Duration) *pb.TimeToLive {
	ms := d.Milliseconds()
	switch part := d % time.Millisecond; {
	case part > 0:
		ms++
	case part < 0:
		ms--
	}
	return &pb.TimeToLive{Kind: &pb.TimeToLive_Ms{Ms: ms}}
}

func noTTLProto() *pb.TimeToLive {
	return &pb.TimeToLive{Kind: &pb.TimeToLive_None{None: true}}
}

// timeFromProto converts Unix milliseconds to a time. It maps 0 (never, or unset) to the zero time.
func timeFromProto(ms int64) time.Time {
	if ms == 0 {
		return time.Time{}
	}
	return time.UnixMilli(ms)
}

func versionsFromProto(versions []*pb.Version) []Version {
	out := make([]Version, len(versions))
	for i, v := range versions {
		out[i] = Version{
			Dot: dotFromProto(v.GetDot()), Value: v.GetValue(), Tombstone: v.GetTombstone(),
			Expires: timeFromProto(v.GetExpiresAtMs()),
			Touched: timeFromProto(v.GetTouchedMs()),
		}
		// The ID is only informational, so a malformed one does not fail the read.
		copy(out[i].RequestID[:], v.GetRequestId())
	}
	return out
}

func resultFromProto(r *pb.GetResponse) *Result {
	return &Result{
		Versions:  versionsFromProto(r.GetVersions()),
		Context:   ContextFromBytes(r.GetContext()),
		Answered:  int(r.GetAnswered()),
		Fallbacks: int(r.GetFallbacks()),
		Stale:     r.GetStale(),
		Explain:   explainFromProto(r.GetExplain()),
	}
}

func itemFromProto(i *pb.Item) Item {
	return Item{
		Key:      Key{Partition: i.GetKey().GetPartitionKey(), Sort: i.GetKey().GetSortKey()},
		Versions: versionsFromProto(i.GetVersions()),
		Context:  ContextFromBytes(i.GetContext()),
	}
}

// writeReply is the interface shared by PutResponse and DeleteResponse.
type writeReply interface {
	GetDot() *pb.Dot
	GetContext() []byte
	GetAcknowledged() uint32
	GetFallbacks() uint32
	GetVersions() uint32
	GetRepeated() bool
	GetExplain() *pb.Explain
}

// writtenFromPut is like writtenFromProto but also sets the expiration time.
func writtenFromPut(id RequestID, r *pb.PutResponse) *Written {
	w := writtenFromProto(id, r)
	w.Expires, w.OnlyVersion = timeFromProto(r.GetExpiresAtMs()), r.GetOnlyVersion()
	return w
}

func writtenFromProto(id RequestID, r writeReply) *Written {
	return &Written{
		Dot:          dotFromProto(r.GetDot()),
		RequestID:    id,
		Context:      ContextFromBytes(r.GetContext()),
		Acknowledged: int(r.GetAcknowledged()),
		Fallbacks:    int(r.GetFallbacks()),
		Versions:     int(r.GetVersions()),
		Repeated:     r.GetRepeated(),
		Explain:      explainFromProto(r.GetExplain()),
	}
}
