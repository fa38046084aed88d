package client

import (
	"time"

	pb "github.com/starling-db/starling/proto/starling/v1"
)

// Severity classifies a node's repair lag against its --lag-warn and --lag-alarm thresholds.
// Higher values are more severe.
type Severity uint8

// Severity levels.
const (
	// SeverityUnknown means that no severity was reported.
	SeverityUnknown Severity = iota
	// Green means that the lag is normal.
	Green
	// Yellow is a warning that an operator should investigate.
	Yellow
	// Red is an alarm that requires operator action.
	Red
)

// String returns "green", "yellow", "red" or "unknown".
func (s Severity) String() string { return enumName(s, "unknown", "green", "yellow", "red") }

// Lag describes a node's repair lag, as reported by that node. The repair lag of a partition is the
// time since anti-entropy last verified that all of its owners have the same data.
type Lag struct {
	// Severity is the highest severity in Findings, or [Green] if there are none.
	Severity Severity
	// Findings lists all warnings and alarms, most severe first.
	Findings []LagFinding
	// Worst is the node's partition with the largest lag, which is the time since all owners were
	// last verified to have the same data. It is nil if the node owns no partitions.
	Worst *PartitionLag
	// Rebuilding is the number of the node's partition replicas that are excluded from quorums
	// until they have been synchronized with all other replicas.
	Rebuilding int
	// Hints is the number of items for which the node stores hints.
	Hints uint64
	// OldestHint is the age of the oldest hint.
	OldestHint time.Duration
	// Exchange is the longest time that this node has gone without an anti-entropy exchange with
	// one of its peers. Only exchanges that this node initiates count.
	Exchange time.Duration
	// HasExchange reports whether Exchange is set. In each pair of owners, only one node initiates
	// anti-entropy exchanges, so a node may initiate none.
	HasExchange bool
	// Mended is the number of replicas, local and remote, that this node's anti-entropy exchanges
	// have repaired since it started.
	Mended uint64
	// Setback explains why the repair lag is not shrinking. Nodes periodically run watermark
	// rounds, which verify that all owners of a partition have the same data. Setback is the most
	// common failure reason among the rounds led by this node, or empty if none are failing.
	Setback string
	// SetbackPartitions is the number of partitions whose verification fails for the reason in
	// Setback.
	SetbackPartitions int
	// GC is the state of garbage collection.
	GC *GCStatus
}

// LagFinding is a warning or alarm about a node's repair lag.
type LagFinding struct {
	// Severity is [Yellow] or [Red].
	Severity Severity
	// What describes the problem, and Why gives its cause if known.
	What, Why string
}

// String returns What, followed by Why if it is set.
func (f LagFinding) String() string {
	if f.Why == "" {
		return f.What
	}
	return f.What + ": " + f.Why
}

// PartitionLag describes the repair lag (see [Lag]) of one partition, for the buckets with
// replication factor N.
type PartitionLag struct {
	// N is the replication factor, and Partition is the partition number.
	N, Partition int
	// Bucket is set if the entry covers a single bucket. A bucket whose replication factor was
	// changed has its own entries.
	Bucket string
	// Age is the time since all owners were last verified to have the same data. If that has never
	// happened, it is the time since the node started serving.
	Age time.Duration
	// Rebuilding is true if the replica is excluded from quorums until it has been synchronized
	// with all other replicas.
	Rebuilding bool
	// Reason explains why the partition's last watermark round failed. A watermark round verifies
	// that all owners have the same data. Reason is empty if the round succeeded, or if the node
	// that leads the partition's rounds did not respond.
	Reason string
}

// lagFromProto returns nil if the node reported no lag information.
func lagFromProto(l *pb.NodeLag) *Lag {
	if l == nil {
		return nil
	}
	out := &Lag{
		Severity: Severity(l.Severity), Rebuilding: int(l.Rebuilding), Hints: l.Hints,
		OldestHint: durationFromMillis(l.OldestHintMs),
		Exchange:   durationFromMillis(l.GetExchangeMs()), HasExchange: l.ExchangeMs != nil,
		Mended: l.Mended, Setback: l.Setback, SetbackPartitions: int(l.SetbackPartitions), GC: gcStatusFromProto(l.Gc),
		Findings: mapSlice(l.Findings,
			func(f *pb.LagFinding) LagFinding { return LagFinding{Severity(f.Severity), f.What, f.Why} }),
	}
	if l.Worst != nil {
		worst := partitionLagFromProto(l.Worst)
		out.Worst = &worst
	}
	return out
}

func partitionLagFromProto(p *pb.PartitionLag) PartitionLag {
	return PartitionLag{
		N: int(p.N), Partition: int(p.Partition), Age: durationFromMillis(p.AgeMs), Rebuilding: p.Rebuilding,
		Reason: p.Reason, Bucket: p.Bucket,
	}
}
