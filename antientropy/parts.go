package antientropy

import (
	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/internal/rpcerr"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

// PartitionsToProto converts partitions to their wire form, preserving their order.
func PartitionsToProto(parts []GroupPartition) []*peerpb.Parts {
	var out []*peerpb.Parts
	for _, p := range parts {
		if len(out) == 0 || int(out[len(out)-1].GetN()) != p.Group {
			out = append(out, &peerpb.Parts{N: uint32(p.Group)})
		}
		last := out[len(out)-1]
		last.Partitions = append(last.Partitions, uint32(p.Partition))
	}
	return out
}

// PartitionsFromProto decodes and validates the partitions listed in a peer's request. To bound memory use,
// it rejects a list that has more than about twice as many entries as the ring has pairs of
// replication group and partition.
func PartitionsFromProto(epoch *ring.Epoch, in []*peerpb.Parts) ([]GroupPartition, error) {
	var out []GroupPartition
	for _, parts := range in {
		if parts.GetN() < 1 || int64(parts.GetN()) > int64(epoch.Columns()) {
			return nil, rpcerr.Invalid(pb.Reason_REASON_INVALID_ARGUMENT,
				"invalid replication group %d: the ring has %d groups", parts.GetN(), epoch.Columns())
		}
		for _, p := range parts.GetPartitions() {
			if int64(p) >= int64(epoch.Partitions()) {
				return nil, rpcerr.Invalid(pb.Reason_REASON_INVALID_ARGUMENT,
					"partition %d is out of range: the ring has %d partitions", p, epoch.Partitions())
			}
			if len(out) > 2*epoch.Columns()*epoch.Partitions() {
				return nil, rpcerr.Invalid(pb.Reason_REASON_INVALID_ARGUMENT,
					"the request lists too many partitions for a ring with %d partitions", epoch.Partitions())
			}
			out = append(out, GroupPartition{Group: int(parts.GetN()), Partition: int(p)})
		}
	}
	return out, nil
}

// TimesToDeltas converts one time per partition to its wire form. Most partitions have the same time, so it
// omits trailing zeros.
func TimesToDeltas(times []causal.HLC) []int64 {
	deltas := make([]int64, len(times))
	var previous causal.HLC
	for i, t := range times {
		deltas[i], previous = int64(t-previous), t
	}
	for len(deltas) > 0 && deltas[len(deltas)-1] == 0 {
		deltas = deltas[:len(deltas)-1]
	}
	return deltas
}

// TimesFromDeltas reverses TimesToDeltas. Without any deltas, it returns zeros.
func TimesFromDeltas(deltas []int64, numPartitions int) []causal.HLC {
	times := make([]causal.HLC, numPartitions)
	var t causal.HLC
	for i := range times {
		if i < len(deltas) {
			t += causal.HLC(deltas[i])
		}
		times[i] = t
	}
	return times
}
