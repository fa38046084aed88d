package storage

import (
	"reflect"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"
)

// Keys are hashed, so a flush spans all of them, and each compaction of L0 rewrites the whole level
// below. Compacting several flushes together shares that cost, but a range read must seek in each of
// them, and the compaction needs more space. The store therefore defers these compactions only while
// writes dominate and the disk has room.

const (
	// maxDeferredSublevels is the number of L0 sublevels that may wait for another flush.
	maxDeferredSublevels = 3
	// baseLevelBytes is the target size of the level below L0.
	baseLevelBytes = 64 << 20
	// seekWeightBytes is the amount of writes that outweighs one seek, which loads a block per sublevel.
	seekWeightBytes = 4 << 10
	// maxIdleDeferral is how long a store without writes keeps its sublevels.
	maxIdleDeferral = 10 * time.Minute
	// Scans, such as those at startup, step over deletions until they are compacted. If more than one in
	// maxEntriesPerDeletion entries of L0 is a deletion, it waits only while the reclaimer would.
	maxEntriesPerDeletion = 20
	// suspensionPolls is long enough to flush the memtable and to compact L0.
	suspensionPolls = 30
)

// l0Deferral decides when L0 is compacted.
type l0Deferral struct {
	// netWritten is the bytes written since the last poll, less the weight of the range reads.
	netWritten     atomic.Int64
	credit         int64        // see nextL0Credit; only the poll uses it
	hasDeletions   bool         // see hasManyDeletions; only the poll uses it
	sublevels      atomic.Int32 // how many may wait now
	suspendedPolls atomic.Int32 // how many polls remain of a suspension
}

// suspend gets the next flush compacted, because that frees much space.
func (d *l0Deferral) suspend() { d.suspendedPolls.Store(suspensionPolls) }

func (d *l0Deferral) countWrite(bytes int) { d.netWritten.Add(int64(bytes)) }

// countRangeRead counts a read that no Bloom filter keeps from searching every sublevel.
func (d *l0Deferral) countRangeRead(bytes int) { d.netWritten.Add(-int64(seekWeightBytes + bytes)) }

// nextL0Credit returns by how many bytes recent writes outweigh range reads, one poll later. The
// bounds make the store forget an earlier workload quickly.
func nextL0Credit(credit, netWritten, memTableBytes int64) int64 {
	decay := memTableBytes / int64(maxIdleDeferral/spacePollInterval)
	return min(max(credit+netWritten-decay, 0), memTableBytes)
}

func hasManyDeletions(tables []pebble.SSTableInfo) bool {
	var entries, deletions uint64
	for i := range tables {
		entries += tables[i].TableStats.NumEntries
		deletions += tables[i].TableStats.NumDeletions
	}
	return deletions*maxEntriesPerDeletion > entries
}

// hasRoomToDeferL0 reports whether the deferred sublevels could be compacted before the disk is nearly
// full. From then on, compactions must be small (see updateSplitKeys).
func (w *spaceMonitor) hasRoomToDeferL0() bool {
	compactionBytes := (maxDeferredSublevels+1)*w.memTableBytes + baseLevelBytes
	return !w.isMeasured() || !w.isFull() && w.usableBytes.Load() >= 2*(w.effectiveReserve.Load()+compactionBytes)
}

// updateL0Deferral adapts Pebble's threshold to the workload and the free space.
func (e *engine) updateL0Deferral() {
	d := &e.l0
	netWritten := d.netWritten.Swap(0)
	if d.hasDeletions {
		netWritten -= e.opts.MemTableBytes / int64(reclaimInterval/spacePollInterval)
	}
	d.credit = nextL0Credit(d.credit, netWritten, e.opts.MemTableBytes)
	var sublevels int32
	if d.suspendedPolls.Load() > 0 {
		d.suspendedPolls.Add(-1)
	} else if d.credit > 0 && e.space.hasRoomToDeferL0() {
		sublevels = maxDeferredSublevels
	}
	setThresholds := func(po *pebble.Options) { setL0Thresholds(po, int(sublevels)) }
	if d.sublevels.Load() != sublevels && changeOptions(dbOf(e), setThresholds) {
		d.sublevels.Store(sublevels)
		e.checkBlobGarbage() // Pebble then looks for compactions of any kind
	}
}

// setL0Thresholds lets the given number of sublevels wait.
func setL0Thresholds(po *pebble.Options, deferred int) {
	po.L0CompactionThreshold = 2 * (deferred + 1) // Pebble counts each sublevel twice
	// Start a second compaction before L0 is deep enough to throttle writes. Otherwise L0 would wait
	// for compactions of the lower levels.
	po.Experimental.L0CompactionConcurrency = deferred + maxHealthySublevels
}

// changeOptions calls change with an open database's private copy of its options, under the DB mutex.
// Pebble has no API for this, and a CompactionScheduler cannot postpone L0 without blocking the manual
// compactions and blob file rewrites that Pebble picks after it. change may set only options that Pebble
// reads under that mutex, as it does those of setL0Thresholds.
//
// An embedding program may be built with a version of Pebble that lacks these fields. changeOptions then
// returns false, and the store defers no compactions.
func changeOptions[DB any](db *DB, change func(*pebble.Options)) bool {
	mu, opts := privateField[sync.Mutex](db, "mu", "Mutex"), privateField[*pebble.Options](db, "opts")
	if mu == nil || opts == nil || *opts == nil {
		return false
	}
	mu.Lock()
	defer mu.Unlock()
	change(*opts)
	return true
}

// privateField returns the address of a nested field of *s, or nil if there is no such field of type T.
func privateField[T, S any](s *S, path ...string) *T {
	v := reflect.ValueOf(s).Elem()
	for _, name := range path {
		if v.Kind() != reflect.Struct {
			return nil
		}
		field, _ := v.Type().FieldByName(name)
		if len(field.Index) != 1 { // it is missing, or belongs to an embedded struct
			return nil
		}
		v = v.Field(field.Index[0])
	}
	if v.Type() != reflect.TypeFor[T]() {
		return nil
	}
	return (*T)(v.Addr().UnsafePointer())
}
