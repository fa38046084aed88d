package client

import (
	"context"
	"strings"
	"time"

	pb "github.com/starling-db/starling/proto/starling/v1"
)

// Drill is the report of a restore drill or failover drill.
type Drill struct {
	// Began is the start time of the drill. It is zero if the report is corrupt.
	Began time.Time
	// Problems lists the failures and missed objectives. It is empty if the drill passed.
	Problems []string
	// Restore holds the results of a restore drill, and is nil for other drills.
	Restore *RestoreDrill
	// Failover holds the results of a failover drill, and is nil for other drills.
	Failover *FailoverDrill
}

// Disturbance is a type of fault that [Client.Disturb] injects into a node.
type Disturbance int

// Fault types.
const (
	// Pause freezes all network traffic of the node, as if its process were suspended.
	Pause Disturbance = Disturbance(pb.Disturbance_DISTURBANCE_PAUSE)
	// Isolate partitions the node from the other nodes. Clients can still reach it.
	Isolate Disturbance = Disturbance(pb.Disturbance_DISTURBANCE_ISOLATE)
	// Kill terminates the node's process immediately.
	Kill Disturbance = Disturbance(pb.Disturbance_DISTURBANCE_KILL)
)

// String returns "pause", "isolate" or "kill".
func (d Disturbance) String() string {
	return strings.ToLower(strings.TrimPrefix(pb.Disturbance(d).String(), "DISTURBANCE_"))
}

// FailoverDrill describes how an injected node failure affected clients.
type FailoverDrill struct {
	// Node is the name of the node that failed. If a datacenter failed, it holds the names of its
	// nodes, separated by commas.
	Node string
	// How is the type of fault.
	How Disturbance
	// Length is the requested duration of the fault.
	Length time.Duration
	// Avoided is the time that the other nodes took to start avoiding the failed node, or 0 if they
	// never did.
	Avoided time.Duration
	// Gap is the longest interval without a successful write, or the longest without a successful
	// read, whichever is greater.
	Gap time.Duration
	// Writes and Reads count the successful calls, and Failed counts the failed ones.
	Writes, Reads, Failed int64
	// Missing is the number of acknowledged writes that could not be read afterward.
	Missing int64
	// Datacenter is set if all nodes of a datacenter failed. Level is then the consistency level of
	// the drill's requests, "quorum" or "local_quorum".
	Datacenter, Level string `json:",omitempty"`
	// UnavailableBuckets is the number of buckets that had no quorum without Datacenter.
	UnavailableBuckets int `json:",omitempty"`
}

// Disturb injects a fault into a node. For [Pause] and [Isolate], length must be between 1 second
// and 5 minutes, and the node recovers automatically after that time. The Client must have been
// opened with the node's address. Disturb returns [ErrDrill] if the node does not allow this type
// of drill or if the cluster cannot tolerate its failure.
//
// Supported options: [Timeout].
func (c *Client) Disturb(
	ctx context.Context, node string, how Disturbance, length time.Duration, opts ...CallOption,
) error {
	_, err := invokeCluster(ctx, c, newAdminCall("disturb", kindNonIdempotent, opts), pb.ClusterClient.Disturb,
		&pb.DisturbRequest{Node: node, How: pb.Disturbance(how), Ms: length.Milliseconds()})
	return err
}

// DatacenterFault describes a fault of all nodes of a datacenter.
type DatacenterFault struct {
	// Datacenter is the name of the datacenter.
	Datacenter string
	// How is the type of fault.
	How Disturbance
	// Length is the duration of the fault, with the limits of [Client.Disturb].
	Length time.Duration
	// DryRun only checks that the node allows the fault and that the cluster is healthy.
	DryRun bool
	// AcceptOutage injects the fault even if buckets lose their quorum. A dry run does not need it.
	AcceptOutage bool
}

// DisturbDatacenter is like [Client.Disturb] for a node that fails together with the rest of its
// datacenter. Open a Client for each node of the datacenter, make a dry run on all of them, and then
// inject the fault into all of them at once. It returns the names of the buckets that have no quorum
// at their default consistency levels during the fault.
//
// Supported options: [Timeout].
func (c *Client) DisturbDatacenter(
	ctx context.Context, f DatacenterFault, opts ...CallOption,
) (unavailable []string, err error) {
	request := &pb.DisturbRequest{
		How: pb.Disturbance(f.How), Ms: f.Length.Milliseconds(),
		Datacenter: &pb.DatacenterFault{Name: f.Datacenter, DryRun: f.DryRun, AcceptOutage: f.AcceptOutage},
	}
	op := newAdminCall("disturb", kindNonIdempotent, opts)
	op.dryRun = f.DryRun
	reply, err := invokeCluster(ctx, c, op, pb.ClusterClient.Disturb, request)
	return reply.GetUnavailableBuckets(), err
}

// RestoreDrill holds the results of a test restore of a bucket.
type RestoreDrill struct {
	// Bucket is the name of the source bucket.
	Bucket string
	// At is the point in time to which the bucket was restored, in whole seconds.
	At time.Time
	// Loss is the measured data loss window: the delay until a new write became restorable. Took is
	// the duration of the restore.
	Loss, Took time.Duration
	// Items and Bytes are the number and size of the restored items.
	Items, Bytes int64
	// Compared is the number of items verified against the source bucket. Changed is the number
	// skipped because they were written after At.
	Compared, Changed int64
	// Different is the number of compared items that were missing from the restored bucket or had a
	// different value.
	Different int64
	// ClusterBytes is the total size of all buckets.
	ClusterBytes int64
	// ClusterTook is an upper estimate of the time needed to restore all buckets.
	ClusterTook time.Duration
	// RPO and RTO are the recovery objectives that the drill checked. Zero means no objective.
	RPO, RTO time.Duration
}

// RecordDrill stores a drill report in the archive. It returns [ErrArchive] if the archive cannot
// be used.
//
// Supported options: [Timeout].
func (c *Client) RecordDrill(ctx context.Context, d Drill, opts ...CallOption) error {
	request := &pb.RecordDrillRequest{Drill: &pb.Drill{BegunMs: d.Began.UnixMilli(), Problems: d.Problems}}
	if r := d.Restore; r != nil {
		request.Drill.Restore = &pb.RestoreDrill{
			Bucket: r.Bucket, AtMs: r.At.UnixMilli(), LossMs: r.Loss.Milliseconds(), TookMs: r.Took.Milliseconds(),
			Items: uint64(r.Items), Bytes: uint64(r.Bytes), Compared: uint64(r.Compared),
			Changed: uint64(r.Changed), Different: uint64(r.Different),
			ClusterBytes: uint64(r.ClusterBytes), ClusterTookMs: r.ClusterTook.Milliseconds(),
			RpoMs: r.RPO.Milliseconds(), RtoMs: r.RTO.Milliseconds(),
		}
	}
	if f := d.Failover; f != nil {
		request.Drill.Failover = &pb.FailoverDrill{
			Node: f.Node, How: pb.Disturbance(f.How), LengthMs: f.Length.Milliseconds(),
			AvoidedMs: f.Avoided.Milliseconds(), GapMs: f.Gap.Milliseconds(),
			Writes: uint64(f.Writes), Reads: uint64(f.Reads), Failed: uint64(f.Failed), Missing: uint64(f.Missing),
			Datacenter: f.Datacenter, Level: f.Level, UnavailableBuckets: saturateUint32(f.UnavailableBuckets),
		}
	}
	_, err := invokeCluster(ctx, c, newAdminCall("record drill", kindIdempotentWrite, opts),
		pb.ClusterClient.RecordDrill, request)
	return err
}

// ListDrills returns the most recent drill reports from the archive, newest first. It returns
// [ErrArchive] if the archive cannot be used.
//
// The cluster argument is the hexadecimal ID of the cluster that ran the drills. If it is empty, it
// defaults to this cluster, or to the only cluster in the archive. The limit can be at most 100,
// and 0 selects the default of 20.
//
// Supported options: [Timeout].
func (c *Client) ListDrills(ctx context.Context, cluster string, limit int, opts ...CallOption) ([]Drill, error) {
	request := &pb.ListDrillsRequest{Cluster: cluster, Limit: uint32(max(limit, 0))}
	reply, err := invokeCluster(ctx, c, newAdminCall("list drills", kindRead, opts),
		pb.ClusterClient.ListDrills, request)
	if err != nil {
		return nil, err
	}
	return mapSlice(reply.GetDrills(), drillFromProto), nil
}

func drillFromProto(d *pb.Drill) Drill {
	out := Drill{Began: timeFromProto(d.GetBegunMs()), Problems: d.GetProblems()}
	if r := d.GetRestore(); r != nil {
		out.Restore = &RestoreDrill{
			Bucket: r.GetBucket(), At: timeFromProto(r.GetAtMs()), Loss: durationFromMillis(r.GetLossMs()),
			Took:  durationFromMillis(r.GetTookMs()),
			Items: int64(r.GetItems()), Bytes: int64(r.GetBytes()), Compared: int64(r.GetCompared()),
			Changed:   int64(r.GetChanged()),
			Different: int64(r.GetDifferent()), ClusterBytes: int64(r.GetClusterBytes()),
			ClusterTook: durationFromMillis(r.GetClusterTookMs()),
			RPO:         durationFromMillis(r.GetRpoMs()), RTO: durationFromMillis(r.GetRtoMs()),
		}
	}
	if f := d.GetFailover(); f != nil {
		out.Failover = &FailoverDrill{
			Node: f.GetNode(), How: Disturbance(f.GetHow()), Length: durationFromMillis(f.GetLengthMs()),
			Avoided: durationFromMillis(f.GetAvoidedMs()),
			Gap:     durationFromMillis(f.GetGapMs()), Writes: int64(f.GetWrites()), Reads: int64(f.GetReads()),
			Failed:     int64(f.GetFailed()),
			Missing:    int64(f.GetMissing()),
			Datacenter: f.GetDatacenter(), Level: f.GetLevel(), UnavailableBuckets: int(f.GetUnavailableBuckets()),
		}
	}
	return out
}
