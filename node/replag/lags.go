package replag

import (
	"cmp"
	"math"
	"slices"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/peerpb"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

// Lags returns the replication lag for each datacenter and bucket, as of the last poll. silent lists
// the datacenters that did not answer it. No bound relies on their replicas.
func (m *Monitor) Lags() (lags []*pb.ReplicationLag, silent []string) {
	snap := m.opts.View.Snapshot()
	if !hasSeveralDatacenters(snap) {
		return nil, nil
	}
	latest := m.latest.Load()
	reports := map[ring.NodeID]*peerpb.DeliveryReport{
		m.opts.View.Self(): {CompleteBeforeMs: latest.local.at(snap.Epoch), Reason: latest.reason},
	}
	for id, report := range latest.reports {
		if report != nil && report.Epoch == snap.Epoch.Number {
			reports[id] = report
		}
	}
	for _, datacenter := range snap.Epoch.Base.Datacenters() {
		lags = append(lags, bucketLags(snap, datacenter, reports)...)
	}
	slices.SortFunc(lags, func(a, b *pb.ReplicationLag) int {
		return cmp.Or(cmp.Compare(a.Datacenter, b.Datacenter), cmp.Compare(a.Bucket, b.Bucket))
	})
	return lags, latest.silentDatacenters(snap.Epoch, m.opts.View.Self())
}

func (r *pollResult) silentDatacenters(e *ring.Epoch, self ring.NodeID) []string {
	if r.reports == nil {
		return nil // the first poll has not ended
	}
	answered := make(map[string]bool)
	for _, m := range e.Base.Members() {
		if _, ok := r.reports[m.ID]; ok || m.ID == self {
			answered[ring.Datacenter(m.Zone)] = true
		}
	}
	return slices.DeleteFunc(slices.Clone(e.Base.Datacenters()), func(name string) bool { return answered[name] })
}

// bucketLags returns the lag of each bucket for the loss of one datacenter.
func bucketLags(
	snap *metadata.Snapshot, lost string, reports map[ring.NodeID]*peerpb.DeliveryReport,
) (lags []*pb.ReplicationLag) {
	byGroup := make(map[int]survival)
	for _, group := range snap.Groups() {
		byGroup[group] = groupSurvival(snap.Epoch, group, lost, reports)
	}
	records := survival{beforeMs: math.MaxInt64}
	for _, b := range snap.Buckets() {
		if b.Name == metadata.TransactionBucket {
			records = byGroup[b.ReplicationGroup]
		}
	}
	for _, b := range snap.Buckets() {
		s := bucketSurvival(b, byGroup[b.ReplicationGroup], records)
		lags = append(lags, &pb.ReplicationLag{
			Datacenter: lost, Bucket: b.Name, SafeBeforeMs: s.beforeMs, Unreplicated: s.unreplicated,
			Reason: s.reason, RpoMs: b.RPO.Milliseconds(),
		})
	}
	return lags
}

// survival describes which writes survive the loss of a datacenter. See pb.ReplicationLag.
type survival struct {
	beforeMs     int64
	unreplicated bool
	reason       string
}

// bucketSurvival combines the survival of a bucket's items with that of the transaction records. An
// acknowledged transaction depends on its record until its items are unlocked.
func bucketSurvival(b *metadata.Bucket, items, records survival) survival {
	switch {
	case items.unreplicated:
		return items
	case b.Restore != nil:
		return survival{reason: "the bucket is being restored"}
	case b.Policy != causal.Linear || items.beforeMs <= records.beforeMs:
		return items
	case records.unreplicated:
		return survival{reason: "transaction records have no replica in another datacenter"}
	default:
		return records
	}
}

// groupSurvival takes the most complete surviving owner of each partition, and returns the worst.
func groupSurvival(e *ring.Epoch, group int, lost string, reports map[ring.NodeID]*peerpb.DeliveryReport) survival {
	worst := survival{beforeMs: math.MaxInt64}
	for p := range e.Partitions() {
		best := survival{unreplicated: true, reason: "no owner in another datacenter reports a bound"}
		for _, owner := range e.Owners(p, group) {
			if datacenter, _ := e.DatacenterOf(owner); datacenter == lost {
				continue
			}
			best.unreplicated = false
			report := reports[owner]
			bound := groupBound(report.GetCompleteBeforeMs(), group)
			if report != nil && bound >= best.beforeMs {
				best = survival{beforeMs: bound, reason: report.Reason}
			}
		}
		if best.unreplicated {
			return survival{unreplicated: true, reason: "items have no replica in another datacenter"}
		}
		if best.beforeMs < worst.beforeMs {
			worst = best
		}
	}
	return worst
}
