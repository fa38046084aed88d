package client

import (
	"time"

	pb "github.com/starling-db/starling/proto/starling/v1"
)

// Explain is a trace of how the coordinator executed a call. Request it with [WithExplain].
type Explain struct {
	// Coordinator is the name of the node that coordinated the call. If the call was forwarded,
	// ReceivedBy is the name of the node that received it from the client.
	Coordinator, ReceivedBy string
	// Token is the item's position on the ring.
	Token uint64
	// Partition is the ring partition that contains the token.
	Partition int
	// Epoch is the ring epoch in which the call ran.
	Epoch uint64
	// N is the bucket's replication factor, Required is the call's R or W, and Received is the
	// number of replicas that responded.
	N, Required, Received int
	// Mode is the quorum mode, sloppy or strict.
	Mode Mode
	// Duration is the time from the start of coordination to the reply.
	Duration time.Duration
	// Replicas lists the requests to replicas in the order in which they were sent.
	Replicas []ReplicaTrace
	// StalenessProof tells how a read with [MaxStaleness] proved its bound: "replica", "all_nodes",
	// "reachable_nodes" or "linearizable". It is empty for other calls.
	StalenessProof string `json:",omitempty"`
	// Staleness is the bound that the replica proved, if StalenessProof is "replica".
	Staleness time.Duration `json:",omitempty"`
}

// ReplicaTrace describes one request from the coordinator to a replica, and its outcome.
type ReplicaTrace struct {
	// Node and Zone are the node's name and zone.
	Node, Zone string
	// Fallback is true if the node is a fallback rather than an owner of the item.
	Fallback bool
	// HintFor is the name of the owner for which the node stores a hint, if any.
	HintFor string
	// Hedged is true if the request was sent because another replica was slow.
	Hedged bool
	// Action is "read", "digest", "range", "write", "relay" (a write relayed by another owner in
	// the same datacenter) or "write-back". In a linearizable bucket, it is "read" or one of the
	// Paxos phases "prepare" and "accept".
	Action string
	// Asked and Answered are the times of the request and the response, relative to the start of
	// coordination. Answered is 0 if the response had not arrived when the coordinator replied.
	Asked, Answered time.Duration
	// Outcome is "ok", "pending" or the failure reason.
	Outcome string
	// Versions lists the versions that the replica returned or was sent.
	Versions []Dot
	// Repaired is true if the replica was stale and read repair sent it the newer versions.
	Repaired bool
}

func explainFromProto(x *pb.Explain) *Explain {
	if x == nil {
		return nil
	}
	return &Explain{
		Coordinator: x.Coordinator, ReceivedBy: x.ReceivedBy, Token: x.Token, Partition: int(x.Partition),
		Epoch: x.Epoch,
		N:     int(x.N), Required: int(x.Required), Received: int(x.Received), Mode: Mode(x.Mode),
		Duration:       durationFromMicros(x.DurationUs),
		StalenessProof: x.StalenessProof, Staleness: durationFromMillis(int64(x.StalenessMs)),
		Replicas: mapSlice(x.Replicas, func(r *pb.ReplicaTrace) ReplicaTrace {
			return ReplicaTrace{
				Node: r.Node, Zone: r.Zone, Fallback: r.Fallback, HintFor: r.HintFor, Hedged: r.Hedged,
				Action: r.Action,
				Asked:  durationFromMicros(r.AskedUs), Answered: durationFromMicros(r.AnsweredUs), Outcome: r.Outcome,
				Versions: mapSlice(r.Versions, dotFromProto), Repaired: r.Repaired,
			}
		}),
	}
}

func durationFromMicros(us uint64) time.Duration { return time.Duration(us) * time.Microsecond }
