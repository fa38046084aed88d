package storage

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"sync/atomic"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/protocol/register"
)

// Watermarks describes which writes this replica of one partition has received, and which it may
// have purged. The zero values guarantee nothing.
type Watermarks struct {
	// Group identifies the replication group, a set of buckets that share the same owners. The
	// group number is the buckets' replication factor N, or a higher number (at most 255) for a
	// group that is dedicated to one bucket. Partition is the ring partition.
	Group, Partition int
	// LowWatermark is the time up to which every write is stored here or was superseded. It is zero
	// while Rebuilding.
	LowWatermark causal.HLC
	// GCThreshold is the tombstone GC threshold. Tombstones and causal history up to this time may
	// have been purged, so an older write may have been deleted or overwritten without a trace.
	//
	// If Rebuilding is set or the threshold exceeds LowWatermark, the threshold describes purges on
	// other replicas, not on this one. A peer that is unaware of those purges may still send old,
	// deleted versions. The threshold keeps this replica from accepting them.
	GCThreshold causal.HLC
	// Rebuilding is set if the replica may have lost writes of any age. It is then excluded from
	// quorums.
	Rebuilding bool
	// Standing says which copies of linearizable items count as votes. Settled is zero while Rebuilding.
	register.Standing
}

// FinalUpTo returns the time up to which a bucket's tombstones may count as deletes that took effect.
//
// A linearizable tombstone may be a proposal that was never chosen. Every owner has it below the GC threshold, but a
// write that was prepared without seeing it can still succeed until its ballot is settled. A read that found no trace
// of the item would report it as absent, and a later read would return a value that derives from the deleted one.
func (c Watermarks) FinalUpTo(policy causal.Policy) causal.HLC {
	if policy == causal.Linear {
		return c.Settled
	}
	return causal.MaxHLC
}

// stateForMerge returns the watermarks that apply when an incoming state is merged. The result has no
// versions, only the low watermark (Floor) and the tombstone GC threshold (PurgeLevel).
func (c Watermarks) stateForMerge() causal.State {
	return causal.State{Floor: c.LowWatermark, PurgeLevel: c.GCThreshold}
}

// stateForSending returns the watermarks to attach to a state that is sent to another node.
func (c Watermarks) stateForSending() causal.State {
	if c.Rebuilding {
		return causal.State{}
	}
	return causal.State{Floor: c.LowWatermark, PurgeLevel: min(c.GCThreshold, c.LowWatermark)}
}

// empty reports whether all watermarks are zero and the partition is not rebuilding.
func (c Watermarks) empty() bool { return c == Watermarks{Group: c.Group, Partition: c.Partition} }

// watermarkTable holds all watermarks by replication group and partition. It is immutable once
// published.
type watermarkTable struct {
	partitionBits int // log2 of the number of partitions
	// byPartition is keyed by {replication group, partition}.
	byPartition map[[2]int]Watermarks
}

func (t *watermarkTable) set(c Watermarks) {
	if c.empty() {
		delete(t.byPartition, [2]int{c.Group, c.Partition})
	} else {
		t.byPartition[[2]int{c.Group, c.Partition}] = c
	}
}

// list returns the watermarks sorted by replication group and partition.
func (t *watermarkTable) list() []Watermarks {
	return slices.SortedFunc(maps.Values(t.byPartition), func(a, b Watermarks) int {
		return cmp.Or(cmp.Compare(a.Group, b.Group), cmp.Compare(a.Partition, b.Partition))
	})
}

// WatermarkStore holds the watermarks of each partition, and the store's closed timestamp, at or
// below which new writes are rejected. Reading them takes no lock.
type WatermarkStore struct {
	engine                 *engine
	table                  atomic.Pointer[watermarkTable]
	closedTimestamp        atomic.Uint64
	durableClosedTimestamp monotonicValue // the persisted value, which may lag closedTimestamp
}

// For returns the watermarks of the partition that contains token in a replication group.
func (ws *WatermarkStore) For(group int, token uint64) Watermarks {
	return ws.table.Load().at(group, token)
}

func (t *watermarkTable) at(group int, token uint64) Watermarks {
	if c, ok := t.byPartition[[2]int{group, int(token >> (64 - t.partitionBits))}]; ok {
		return c
	}
	return Watermarks{Group: group}
}

// All returns all nonempty watermarks, sorted by replication group and partition.
func (ws *WatermarkStore) All() []Watermarks { return ws.table.Load().list() }

// AllForPartitionBits is like All, but converts the result to a ring of 2^bits partitions.
func (ws *WatermarkStore) AllForPartitionBits(bits int) []Watermarks {
	return ws.table.Load().repartition(bits).list()
}

// WithWatermarks attaches watermarks to the state s. Watermarks can advance while an item is being
// read, so the caller samples them both before and after reading s. The result takes the low
// watermark from the earlier sample, because s is certain to reflect every write up to that time.
// It takes the GC threshold from the later sample, which covers any purge during the read. The
// threshold is capped at the low watermark.
func WithWatermarks(beforeRead, afterRead Watermarks, s causal.State) causal.State {
	if beforeRead.Rebuilding || afterRead.Rebuilding {
		return s.WithoutWatermarks()
	}
	return s.WithWatermarksFrom(causal.State{
		Floor: beforeRead.LowWatermark, PurgeLevel: min(afterRead.GCThreshold, beforeRead.LowWatermark),
	})
}

// Set durably replaces the given watermarks in a ring of 2^bits partitions. An empty
// entry deletes the partition's watermarks. Calls must not overlap.
//
// The watermarks follow all previously merged data in the write-ahead log and take effect only once
// synced, so every write up to the low watermark survives a crash. Watermarks stored for another
// partition count are converted in the same batch. If the change ends a rebuild, Set first raises
// the closed timestamp to the current time.
func (ws *WatermarkStore) Set(ctx context.Context, bits int, changed []Watermarks) error {
	if bits < 0 || bits > LeafBits {
		return fmt.Errorf("storage: invalid partition count 2^%d", bits)
	}
	if len(changed) == 0 {
		return nil
	}
	old := ws.table.Load()
	next := old.repartition(bits)
	changed = slices.Clone(changed)
	for i := range changed { // the caller may have read the entry from one part of a partition that is now merged
		if c := &changed[i]; !c.empty() {
			c.Void = max(c.Void, next.byPartition[[2]int{c.Group, c.Partition}].Void)
		}
	}
	if err := ws.closeTimestampAfterRebuild(ctx, next, changed); err != nil {
		return err
	}
	err := ws.engine.commitMeta(ctx, true, func(b *batch) error {
		err := stageRepartition(b, old, next)
		for _, c := range changed {
			err = errors.Join(err, stageWatermarks(b, bits, c))
			if c.Standing != (register.Standing{}) || next.byPartition[[2]int{c.Group, c.Partition}].Standing != c.Standing {
				err = errors.Join(err, stageStanding(b, bits, c))
			}
		}
		return err
	})
	if err != nil {
		return err
	}
	next = &watermarkTable{partitionBits: bits, byPartition: maps.Clone(next.byPartition)}
	for _, c := range changed {
		next.set(c)
	}
	ws.table.Store(next)
	return nil
}

// closeTimestampAfterRebuild raises the closed timestamp to the current time if any of the changed
// watermarks ends the rebuild of a partition. A node that lost data may also have lost Paxos
// promises. Ballots are timestamps, so rejecting all ballots up to now honors those promises. The
// current time is high enough, because anti-entropy with the other owners has advanced the clock
// past all such ballots.
func (ws *WatermarkStore) closeTimestampAfterRebuild(
	ctx context.Context, old *watermarkTable, changed []Watermarks,
) error {
	ended := slices.ContainsFunc(changed, func(c Watermarks) bool {
		return !c.Rebuilding && old.byPartition[[2]int{c.Group, c.Partition}].Rebuilding
	})
	if !ended {
		return nil
	}
	clock := ws.engine.clock.Load()
	if clock == nil {
		return ErrNoClock
	}
	storeMax(&ws.engine.lastVoteLoss, uint64(latestClusterTime(clock)))
	return ws.CloseTimestamp(ctx, clock.Peek())
}

const (
	watermarkFormat   = 1
	watermarkKeySize  = 1 + 1 + 1 + 4
	watermarkBodySize = 8 + 8 + 1
)

// watermarkKey returns the database key of c: 'f', bits, replication group, partition.
func watermarkKey(bits int, c Watermarks) []byte {
	return binary.BigEndian.AppendUint32([]byte{watermarkPrefix, byte(bits), byte(c.Group)}, uint32(c.Partition))
}

func stageWatermarks(b *batch, bits int, c Watermarks) error {
	if c.Group < 1 || c.Group > 255 || c.Partition < 0 || c.Partition >= 1<<bits {
		return fmt.Errorf("storage: invalid watermark record for partition %d (the ring has %d partitions) in replication group %d",
			c.Partition, 1<<bits, c.Group)
	}
	key := watermarkKey(bits, c)
	if c.empty() {
		return b.Delete(key, nil)
	}
	body := binary.BigEndian.AppendUint64(make([]byte, 0, watermarkBodySize), uint64(c.LowWatermark))
	body = binary.BigEndian.AppendUint64(body, uint64(c.GCThreshold))
	return b.set(key, watermarkFormat, appendBool(body, c.Rebuilding))
}

func decodeWatermarks(key, value []byte) (bits int, c Watermarks, err error) {
	if len(key) != watermarkKeySize {
		return 0, c, fmt.Errorf("invalid key length: %d bytes", len(key))
	}
	bits, c.Group, c.Partition = int(key[1]), int(key[2]), int(min(binary.BigEndian.Uint32(key[3:]), math.MaxInt32))
	body, err := verifyHeader(key, value, watermarkFormat)
	if err != nil {
		return bits, c, err
	}
	if len(body) != watermarkBodySize || body[16] > 1 || bits > LeafBits || c.Partition >= 1<<bits {
		return bits, c, errors.New("invalid watermark record")
	}
	c.LowWatermark, c.GCThreshold = causal.HLC(binary.BigEndian.Uint64(body)), causal.HLC(binary.BigEndian.Uint64(body[8:]))
	c.Rebuilding = body[16] == 1
	return bits, c, nil
}

// load loads the watermarks and the closed timestamp during Open. A partition whose
// record is corrupt is marked as rebuilding, because its GC threshold is unknown.
func (ws *WatermarkStore) load() error {
	table := &watermarkTable{byPartition: make(map[[2]int]Watermarks)}
	err := ws.engine.forEachRecord([]byte{watermarkPrefix}, []byte{watermarkPrefix + 1},
		func(key, value []byte) (bool, error) {
			bits, c, err := decodeWatermarks(key, value)
			if err != nil {
				ws.engine.logger.Error("corrupt watermark record; the partition will be rebuilt", "key", slices.Clone(key),
					"error", err)
				c = Watermarks{Group: c.Group, Partition: c.Partition, Rebuilding: true}
				if len(key) != watermarkKeySize || bits > LeafBits || c.Partition >= 1<<bits {
					return true, nil
				}
			}
			table.partitionBits = bits
			table.set(c)
			return true, nil
		})
	if err == nil {
		err = ws.loadStandings(table)
	}
	if err != nil {
		return err
	}
	ws.table.Store(table)
	err = ws.engine.loadMonotonic(&ws.durableClosedTimestamp, closedTimestampKey)
	ws.closedTimestamp.Store(ws.durableClosedTimestamp.durable.Load())
	return err
}

// ClosedTimestamp returns the timestamp at or below which the store rejects new writes. It is the
// highest value passed to CloseTimestamp.
func (ws *WatermarkStore) ClosedTimestamp() causal.HLC { return causal.HLC(ws.closedTimestamp.Load()) }

// CloseTimestamp makes the store reject new writes with timestamps at or below h, even after a
// restart. When it returns, all previously admitted writes are merged and the closed timestamp is
// durable.
func (ws *WatermarkStore) CloseTimestamp(ctx context.Context, h causal.HLC) error {
	storeMax(&ws.closedTimestamp, uint64(h))
	// Acquiring each latch waits for the writers that saw the old closed timestamp.
	for i := range stripeCount {
		if err := ws.engine.lockStripes(ctx, i); err != nil {
			return err
		}
		ws.engine.stripes.unlock(i)
	}
	return ws.engine.raiseMonotonic(ctx, &ws.durableClosedTimestamp, uint64(h))
}

// isLateWrite reports whether a replicated write must be rejected as too old. The write is the
// version or TTL update in the incoming state whose timestamp is writeTime. It is too old if
// writeTime <= limit (see writeCutoff), unless the local state already contains the write.
func isLateWrite(limit, writeTime causal.HLC, incoming, local causal.State) bool {
	if writeTime == 0 || writeTime > limit {
		return false
	}
	for i := range incoming.Versions {
		v := &incoming.Versions[i]
		if v.Dot.HLC == writeTime && !local.Has(v.Dot) || v.Touched == writeTime && !hasTTLUpdate(local, v) {
			return true
		}
	}
	return false
}

// writeCutoff returns the timestamp at or below which a new write is rejected. The argument from is
// the ID of the process that sent the write.
func (ws *WatermarkStore) writeCutoff(group int, token, from uint64) causal.HLC {
	return max(ws.ClosedTimestamp(), ws.engine.segments.archiveCutoff(from), ws.For(group, token).GCThreshold)
}

// ballotCutoff is like writeCutoff for Paxos ballots.
func (ws *WatermarkStore) ballotCutoff(group int, token, from uint64) uint64 {
	return uint64(max(ws.writeCutoff(group, token, from), ws.For(group, token).Void))
}

// purgeCutoff returns the highest timestamp whose tombstones may be purged in a partition. The
// cutoff trails the GC threshold by a safety margin (see causal.PurgeBefore), and never exceeds the
// timestamp up to which the backup archive is complete. It is zero while the partition is
// rebuilding.
func (ws *WatermarkStore) purgeCutoff(c Watermarks, policy causal.Policy) causal.HLC {
	clock := ws.engine.clock.Load()
	if clock == nil || c.Rebuilding {
		return 0
	}
	return min(causal.PurgeBefore(c.GCThreshold, clock.MaxOffset()), ws.engine.segments.ArchivedUpTo(), c.FinalUpTo(policy))
}
