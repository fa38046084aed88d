package client

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/starling-db/starling/causal"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// LossKind is the operation that accepted a loss of data.
type LossKind uint8

// Operations that accept a loss.
const (
	_ LossKind = iota
	// LossBySkip is [Client.AcceptLoss], or [Client.SkipNodes] with acceptLoss.
	LossBySkip
	// LossByRecovery is [Client.Recover].
	LossByRecovery
	// LossByEvacuation is either of them with the option [Evacuating].
	LossByEvacuation
	// LossBySelfHealing is an automatic replacement or removal; see [Client.SetExpendable].
	LossBySelfHealing
)

// String returns "skip", "recover", "evacuate", "self_healing" or "unknown".
func (k LossKind) String() string {
	return enumName(k, "unknown", "skip", "recover", "evacuate", "self_healing")
}

// LossExtent classifies the acknowledged writes that a bucket may have lost.
type LossExtent uint8

// Extents of a loss, from the smallest to the largest.
const (
	_ LossExtent = iota
	// LostWeakWrites covers the writes that counted a fallback or used a level below the bucket's W.
	LostWeakWrites
	// LostTransactions covers the transactions whose records were lost before they unlocked their items.
	LostTransactions
	// LostRecentWrites covers the writes that had not yet reached a survivor.
	LostRecentWrites
	// LostPartitions also covers all items of some partitions.
	LostPartitions
	// LostAllItems covers the whole bucket.
	LostAllItems
)

// String returns "weak_writes", "transactions", "recent_writes", "partitions", "all_items" or "unknown".
func (e LossExtent) String() string {
	return enumName(e, "unknown", "weak_writes", "transactions", "recent_writes", "partitions", "all_items")
}

// AcceptedLoss records that an operator or self-healing gave up the data of some nodes.
type AcceptedLoss struct {
	// Time is when the loss was accepted.
	Time time.Time
	// Kind is the operation that accepted the loss.
	Kind LossKind
	// Datacenter is the evacuated datacenter, if Kind is [LossByEvacuation]. Commas separate several.
	Datacenter string
	// Nodes lists the names of the lost nodes.
	Nodes []string
	// Buckets lists the buckets that may have lost acknowledged writes, sorted by name.
	Buckets []AffectedBucket
}

// AffectedBucket describes what a bucket may have lost in an [AcceptedLoss].
type AffectedBucket struct {
	// ID is the bucket's ID.
	ID uint64
	// Name is the bucket's name, or empty if the bucket has been dropped.
	Name string
	// Extent classifies the writes that the bucket may have lost.
	Extent LossExtent
	// SafeBefore is a time before which all acknowledged writes survived, or zero if none is known.
	SafeBefore time.Time
}

// CrossedLoss describes how an [AcceptedLoss] affects a restore or an undo.
type CrossedLoss struct {
	// Time is when the loss was accepted.
	Time time.Time
	// Extent classifies the writes that the bucket may have lost.
	Extent LossExtent
	// OmitsLostWrites is true if the result may lack writes that were archived before the loss.
	OmitsLostWrites bool
	// IncludesLostWrites is true if the result may contain writes that the cluster gave up.
	IncludesLostWrites bool
	// RestoreAt is the restore time that yields all archived writes from before the loss. It is zero
	// if the archive does not cover that time.
	RestoreAt time.Time
}

// Evacuating marks a call of [Client.AcceptLoss] or [Client.Recover] as part of the evacuation of a
// datacenter. AcceptLoss then also accepts members whose removal is only staged.
func Evacuating(datacenter string) CallOption {
	return func(o *callOptions) { o.evacuatedDatacenter = datacenter }
}

// AcceptLoss is like [Client.SkipNodes] with acceptLoss, and returns the record of the loss. A repeated
// call returns the same record, or nil if the cluster no longer has it.
//
// Supported options: [Timeout], [Evacuating].
func (c *Client) AcceptLoss(ctx context.Context, nodes []string, force bool, opts ...CallOption) (*AcceptedLoss, error) {
	reply, err := invokeCluster(ctx, c, newAdminCall("accept loss", kindIdempotentWrite, opts, optEvacuating),
		pb.ClusterClient.SkipNodes, &pb.SkipNodesRequest{
			Nodes: nodes, AcceptLoss: true, Force: force, EvacuatedDatacenter: evacuatedDatacenter(opts),
		})
	if err != nil {
		return nil, err
	}
	return optionalLossFromProto(reply.GetLoss()), nil
}

func evacuatedDatacenter(opts []CallOption) string {
	return (optTimeout | optEvacuating).parse(opts).evacuatedDatacenter
}

func optionalLossFromProto(p *pb.AcceptedLoss) *AcceptedLoss {
	if p == nil {
		return nil
	}
	loss := acceptedLossFromProto(p)
	return &loss
}

func acceptedLossFromProto(p *pb.AcceptedLoss) AcceptedLoss {
	out := AcceptedLoss{
		Time: time.UnixMilli(causal.HLC(p.GetAcceptedHlc()).Millis()), Kind: LossKind(p.GetKind()),
		Datacenter: p.GetDatacenter(), Nodes: p.GetNodes(),
	}
	for _, affected := range p.GetAffected() {
		for i, id := range affected.GetBucketIds() {
			b := AffectedBucket{ID: id, Extent: LossExtent(affected.GetExtent())}
			if i < len(affected.GetBuckets()) {
				b.Name = affected.GetBuckets()[i]
			}
			if ms := affected.GetSafeBeforeMs(); ms > 0 {
				b.SafeBefore = time.UnixMilli(ms)
			}
			out.Buckets = append(out.Buckets, b)
		}
	}
	slices.SortStableFunc(out.Buckets, func(a, b AffectedBucket) int { return cmp.Compare(a.Name, b.Name) })
	return out
}

func crossedLossesFromProto(list []*pb.CrossedLoss) (out []CrossedLoss) {
	for _, p := range list {
		out = append(out, CrossedLoss{
			Time: timeFromProto(p.GetAcceptedMs()), Extent: LossExtent(p.GetExtent()),
			OmitsLostWrites: p.GetOmitsLostWrites(), IncludesLostWrites: p.GetIncludesLostWrites(),
			RestoreAt: timeFromProto(p.GetRestoreAtMs()),
		})
	}
	return out
}
