package repair

import (
	"sync"

	"github.com/starling-db/starling/antientropy"
	"github.com/starling-db/starling/internal/limit/budget"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// rebuildProgress estimates the remaining work of a rebuild. Nearly all of a partition's data comes
// from the first owner that it is synced with, so the partition counts as fetched from then on.
// rebuildProgress implements antientropy.RebuildObserver, and is safe for concurrent use.
type rebuildProgress struct {
	mu sync.Mutex
	// fetched has an entry for each partition of the rebuild, including those that have finished.
	fetched map[antientropy.GroupPartition]bool
	// partitionBits is log2 of the number of partitions to which the keys of fetched refer.
	partitionBits int
	// bytes is the data transferred so far, and fetchedBytes its value when the last partition was fetched.
	bytes, fetchedBytes uint64
}

// update makes the progress cover the rebuilds in r. It starts over if none is running.
func (p *rebuildProgress) update(r *RebuildState) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.fetched == nil || len(r.ByPartition) == 0 || r.PartitionBits != p.partitionBits {
		p.fetched, p.partitionBits = make(map[antientropy.GroupPartition]bool), r.PartitionBits
		p.bytes, p.fetchedBytes = 0, 0
	}
	for part := range p.fetched {
		p.fetched[part] = true // unless it is still being rebuilt
	}
	for part, rebuild := range r.ByPartition {
		p.fetched[part] = rebuild.HasSynced()
	}
}

func (p *rebuildProgress) OnBytes(n int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.bytes += uint64(n)
}

func (p *rebuildProgress) OnPartitionSynced(part antientropy.GroupPartition) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.fetched[part] {
		p.fetched[part], p.fetchedBytes = true, p.bytes
	}
}

// report returns the progress without the pace, or nil if no rebuild is running. It assumes that the
// remaining partitions need as much data as the fetched ones did on average.
func (p *rebuildProgress) report() *pb.RebuildProgress {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.fetched) == 0 {
		return nil
	}
	out := &pb.RebuildProgress{Partitions: uint32(len(p.fetched)), Bytes: p.bytes}
	for _, fetched := range p.fetched {
		if fetched {
			out.PartitionsFetched++
		}
	}
	if out.PartitionsFetched > 0 {
		total := uint64(float64(p.fetchedBytes) / float64(out.PartitionsFetched) * float64(out.Partitions))
		out.BytesLeft = total - min(p.bytes, total)
	}
	return out
}

// Progress returns the progress of this node's rebuild, or nil if it rebuilds no replica.
func (b *Rebuilder) Progress() *pb.RebuildProgress {
	out := b.progress.report()
	if out == nil {
		return nil
	}
	pace := b.opts.Budget.Stream.Pace()
	switch {
	case b.opts.Store.MerkleTrees().NeedsRecount(): // the rebuild waits for that scan
		pace = budget.Pace{Limit: budget.LimitLocal}
	case b.refusedItems.Load() && b.opts.Store.SpaceStats().Full:
		pace = budget.Pace{Limit: budget.LimitDiskSpace}
	}
	out.BytesPerSecond, out.Limit = pace.BytesPerSecond, string(pace.Limit)
	out.TimeLeftMs = pace.TimeFor(out.BytesLeft).Milliseconds()
	return out
}
