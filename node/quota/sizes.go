// Package quota enforces the size quotas of buckets ([Sizes]) and the rate quotas of users ([Rates]).
// Each node decides by itself, from measurements that are a few seconds old. No request waits for
// another node.
package quota

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/internal/metadata"
)

// Every node asks every other node for its sizes, so large clusters measure less often.
const (
	minMeasureInterval       = 2 * time.Second
	measureIntervalPerMember = 50 * time.Millisecond
)

// nearRatio is the used part of a quota from which expired values must not wait for their purge. It is
// below the level at which doctor and the alerts warn.
const nearRatio = 0.8

// Measurement is the size of one replica of a bucket.
type Measurement struct {
	// PartitionBytes holds the size of the items in each partition.
	PartitionBytes []uint64
	IndexBytes     uint64
}

// ItemBytes returns the size of all items.
func (m *Measurement) ItemBytes() (total uint64) {
	for _, size := range m.PartitionBytes {
		total += size
	}
	return total
}

// Meter measures buckets in the whole cluster.
type Meter interface {
	// MeasureBuckets updates the measurements, which are keyed by bucket ID. It keeps the sizes of the
	// partitions whose owners do not respond.
	MeasureBuckets(ctx context.Context, sizes map[uint64]*Measurement)
}

// Sizes tracks the sizes of the buckets that have quotas or limits. It is safe for concurrent use.
type Sizes struct {
	snapshot func() *metadata.Snapshot
	mu       sync.Mutex // serializes the changes of latest
	latest   atomic.Pointer[verdicts]
}

// verdicts is a ledger with the answers that the write path needs.
type verdicts struct {
	*Ledger
	reached map[uint64]SizeUse // by the ID of each full bucket
}

func newVerdicts(snap *metadata.Snapshot, footprints map[uint64]Footprint) *verdicts {
	v := &verdicts{NewLedger(snap, footprints), map[uint64]SizeUse{}}
	if len(footprints) == 0 {
		return v
	}
	for _, b := range snap.Buckets() {
		// Limits precede the bucket's own quota, so an error never suggests raising the quota in vain.
		uses := v.uses(b.ID)
		if i := slices.IndexFunc(uses, SizeUse.isReached); i >= 0 && b.Restore == nil {
			v.reached[b.ID] = uses[i]
		}
	}
	return v
}

// NewSizes returns a Sizes that reads the quotas from the current cluster metadata.
func NewSizes(snapshot func() *metadata.Snapshot) *Sizes {
	s := &Sizes{snapshot: snapshot}
	s.latest.Store(newVerdicts(nil, nil))
	return s
}

// Run measures the buckets that count toward a quota or limit until ctx is done.
func (s *Sizes) Run(ctx context.Context, meter Meter) {
	var snap *metadata.Snapshot
	var sizes map[uint64]*Measurement
	for {
		if current := s.snapshot(); current != snap {
			snap, sizes = current, bucketsToMeasure(current, sizes)
		}
		if len(sizes) > 0 {
			meter.MeasureBuckets(ctx, sizes)
		}
		s.publish(sizes)
		if !workers.Sleep(ctx, max(minMeasureInterval, time.Duration(len(snap.Nodes))*measureIntervalPerMember)) {
			return
		}
	}
}

// bucketsToMeasure returns an entry for each bucket that counts toward a quota or limit, with its previous
// sizes if there are any.
func bucketsToMeasure(snap *metadata.Snapshot, previous map[uint64]*Measurement) map[uint64]*Measurement {
	next := map[uint64]*Measurement{}
	for _, b := range snap.Buckets() {
		if !isCharged(snap, b) {
			continue
		}
		if next[b.ID] = previous[b.ID]; next[b.ID] == nil {
			next[b.ID] = new(Measurement)
		}
	}
	return next
}

// isCharged reports whether the size of b counts toward any quota or limit.
func isCharged(snap *metadata.Snapshot, b *metadata.Bucket) bool {
	owner, exists := snap.Bucket(b.ChargedTo)
	each, totals := snap.LimitsFor(b.ChargedTo)
	return exists && owner.MaxBytes != 0 || each != nil || len(totals) > 0
}

func (s *Sizes) publish(sizes map[uint64]*Measurement) {
	footprints := make(map[uint64]Footprint, len(sizes))
	for id, m := range sizes {
		footprints[id] = Footprint{Items: m.ItemBytes(), Indexes: m.IndexBytes}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.latest.Store(newVerdicts(s.snapshot(), footprints))
}

// current applies the current metadata to the last measurement. A raised quota thus takes effect at once,
// and a bucket that is created under an exhausted total is full from the start.
func (s *Sizes) current() *verdicts {
	if v := s.latest.Load(); v.snap == s.snapshot() {
		return v
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if v, snap := s.latest.Load(), s.snapshot(); v.snap != snap {
		s.latest.Store(newVerdicts(snap, v.footprints))
	}
	return s.latest.Load()
}

// IsMeasured reports whether a bucket counted toward a quota or limit at the last measurement.
func (s *Sizes) IsMeasured(bucketID uint64) bool {
	_, ok := s.latest.Load().footprints[bucketID]
	return ok
}

// Tightest is Ledger.Tightest for the last measurement.
func (s *Sizes) Tightest(bucketID uint64) (SizeUse, bool) { return s.current().Tightest(bucketID) }

// Check returns a BUCKET_QUOTA error if a bucket has reached its quota or a limit.
func (s *Sizes) Check(bucketID uint64) error {
	v := s.current()
	use, isFull := v.reached[bucketID]
	if !isFull {
		return nil
	}
	b, _ := v.snap.BucketByID(bucketID)
	return v.fault(b, use)
}

// IsFullOverall reports whether a bucket has reached a quota or limit that covers its indexes and stream.
func (s *Sizes) IsFullOverall(bucketID uint64) bool {
	use, isFull := s.current().reached[bucketID]
	return isFull && !use.ItemsOnly
}

// NearlyFull returns the IDs of the buckets that count toward a quota or limit that is almost reached.
func (s *Sizes) NearlyFull() map[uint64]bool {
	v := s.current()
	if len(v.footprints) == 0 {
		return nil
	}
	var names []string
	for _, b := range v.snap.Buckets() {
		if use, ok := v.Tightest(b.ID); ok && use.Ratio() >= nearRatio {
			names = append(names, b.Name)
		}
	}
	ids := map[uint64]bool{}
	for _, id := range Contributors(v.snap, names) {
		ids[id] = true
	}
	return ids
}
