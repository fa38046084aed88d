package rollback

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

// peerPositions records one monotonic value per member: either the member's clock bound (the
// persisted upper limit on its timestamps) or its write-ahead log position. If a member's disk is
// rolled back, the member restarts with a lower value than the one recorded here. The values are
// persisted so that they survive a cluster-wide power loss.
type peerPositions struct {
	metaKey            string        // key of the storage metadata record
	numPersistedFields int           // number of uint64 values that encode writes per member
	changedCh          chan struct{} // wakes the goroutine that saves byNode to disk
	// saveSem serializes saves, so that an older state never overwrites a newer one. Only the
	// semaphore's holder may update durableVersion.
	saveSem        chan struct{}
	durableVersion atomic.Uint64 // value of the version field at the last fsynced save

	mu      sync.Mutex
	byNode  map[ring.NodeID]peerPosition // bounded by the number of members
	version uint64                       // incremented on every change to byNode
}

func newPeerPositions(metaKey string, numFields int) *peerPositions {
	return &peerPositions{
		metaKey: metaKey, numPersistedFields: numFields, byNode: make(map[ring.NodeID]peerPosition),
		changedCh: make(chan struct{}, 1), saveSem: make(chan struct{}, 1),
	}
}

// numClockBoundFields is the number of uint64 values persisted per member for clock bounds:
// peerPosition's processID, four supersededProcesses, maxSinceRestart and maxBeforeRestart.
const numClockBoundFields = 7

// newPeerClockBounds returns an empty record of the peers' clock bounds (the persisted upper limits
// on their timestamps).
func newPeerClockBounds() *peerPositions {
	return newPeerPositions("node/remembered", numClockBoundFields)
}

// peerPosition records the values reported by one member, before and since its last restart. The
// value is a clock bound or a log position, and normally never decreases, even across restarts.
type peerPosition struct {
	processID           uint64    // ID of the member's current process; changes on every restart
	supersededProcesses [4]uint64 // earlier process IDs, most recent first
	maxSinceRestart     uint64    // highest value reported by the member's current process
	maxBeforeRestart    uint64    // highest value reported by earlier processes
	// unconfirmedStartPosition is this node's own write-ahead log position at startup, not the
	// member's. It is kept until the member's record of this node confirms that the disk was not
	// rolled back, and is 0 afterwards. If this node restarts first, the field keeps the earlier
	// position. Otherwise, writes made after a disk rollback could advance the log far enough to
	// hide the rollback. The field is not used for clock bounds.
	unconfirmedStartPosition uint64
}

// advance returns pos updated with a value that the member reported. The process argument is the
// member's process ID, which changes on every restart. A delayed report from before a restart is
// ignored.
func (pos peerPosition) advance(process, value uint64) peerPosition {
	if slices.Contains(pos.supersededProcesses[:], process) {
		return pos
	}
	if pos.processID != process {
		pos.maxBeforeRestart = max(pos.maxBeforeRestart, pos.maxSinceRestart)
		pos.maxSinceRestart = 0
		copy(pos.supersededProcesses[1:], pos.supersededProcesses[:])
		pos.supersededProcesses[0], pos.processID = pos.processID, process
	}
	pos.maxSinceRestart = max(pos.maxSinceRestart, value)
	return pos
}

// record stores a value that node id reported under the given process ID, and returns the node's
// updated position. It ignores a node that has no entry and is not a member.
func (p *peerPositions) record(id ring.NodeID, process, value uint64, isMember func(ring.NodeID) bool) peerPosition {
	p.mu.Lock()
	defer p.mu.Unlock()
	before, known := p.byNode[id]
	if process == 0 || !known && !isMember(id) {
		return before
	}
	updated := before.advance(process, value)
	if updated != before {
		p.byNode[id] = updated
		p.markChangedLocked()
	}
	return updated
}

// reinstate accepts reports from a superseded process again. A process outlives its successor if that
// ran on a copy of the data directory while the process was unreachable.
func (p *peerPositions) reinstate(id ring.NodeID, process uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	pos := p.byNode[id]
	if i := slices.Index(pos.supersededProcesses[:], process); i >= 0 {
		pos.supersededProcesses[i] = 0
		p.byNode[id] = pos
	}
}

// markChangedLocked increments the version and wakes the goroutine that persists the positions. The
// caller must hold mu.
func (p *peerPositions) markChangedLocked() {
	p.version++
	workers.Notify(p.changedCh)
}

// get returns the clock bound or write-ahead log position recorded for a member, if any.
func (p *peerPositions) get(id ring.NodeID) (pos peerPosition, known bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	pos, known = p.byNode[id]
	return pos, known
}

// positionsFormatVersion is the first byte of an encoded peerPositions.
const positionsFormatVersion = 1

// encode returns the serialized p.byNode and the current value of the change counter p.version. The
// encoding is a format byte followed by each member's ID and fields, in ascending ID order.
func (p *peerPositions) encode() ([]byte, uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	b := append(make([]byte, 0, 1+len(p.byNode)*p.entrySize()), positionsFormatVersion)
	for _, id := range slices.SortedFunc(maps.Keys(p.byNode), ring.NodeID.Compare) {
		pos := p.byNode[id]
		fields := [8]uint64{0: pos.processID, 5: pos.maxSinceRestart, 6: pos.maxBeforeRestart, 7: pos.unconfirmedStartPosition}
		copy(fields[1:], pos.supersededProcesses[:])
		b = append(b, id[:]...)
		for _, n := range fields[:p.numPersistedFields] {
			b = binary.BigEndian.AppendUint64(b, n)
		}
	}
	return b, p.version
}

// entrySize returns the encoded size of one member's entry.
func (p *peerPositions) entrySize() int { return len(ring.NodeID{}) + 8*p.numPersistedFields }

// decode parses the output of encode and returns the recorded position of each member.
func (p *peerPositions) decode(b []byte) (map[ring.NodeID]peerPosition, error) {
	if len(b) == 0 || b[0] != positionsFormatVersion || (len(b)-1)%p.entrySize() != 0 {
		return nil, fmt.Errorf("invalid metadata record %s: its contents (%d bytes) do not match format version %d",
			p.metaKey, len(b), positionsFormatVersion)
	}
	out := make(map[ring.NodeID]peerPosition)
	last := ring.NodeID{}
	for b = b[1:]; len(b) > 0; b = b[p.entrySize():] {
		id := ring.NodeID(b)
		if bytes.Compare(id[:], last[:]) <= 0 {
			return nil, fmt.Errorf("%s: members are not sorted", p.metaKey)
		}
		last = id
		var n [8]uint64
		for i := range p.numPersistedFields {
			n[i] = binary.BigEndian.Uint64(b[len(id)+8*i:])
		}
		out[id] = peerPosition{
			processID: n[0], supersededProcesses: [4]uint64(n[1:5]), maxSinceRestart: n[5], maxBeforeRestart: n[6],
			unconfirmedStartPosition: n[7],
		}
	}
	return out, nil
}

// save writes all members' recorded positions to the store and returns their encoded size. If sync
// is set, it waits until the write is durable.
func (p *peerPositions) save(s *storage.Store, sync bool) (bytes int, err error) {
	p.saveSem <- struct{}{} // no timeout is needed: the semaphore's holder waits only for disk I/O
	defer func() { <-p.saveSem }()
	b, version := p.encode()
	if !sync {
		return len(b), s.SetMetaNoSync(p.metaKey, b)
	}
	if err = s.SetMeta(p.metaKey, b); err == nil {
		p.durableVersion.Store(version)
	}
	return len(b), err
}

// newSaveFunc returns a function that saves p. If a save fails, the function signals p.changedCh, so
// that the calling loop retries. In a series of failures, only the first is logged.
func (d *Detector) newSaveFunc(p *peerPositions) func(sync bool) (bytes int) {
	failing := false
	return func(sync bool) int {
		bytes, err := p.save(d.opts.Store, sync)
		if err != nil {
			workers.Notify(p.changedCh)
		}
		if err != nil && !failing {
			d.opts.Logger.Warn("failed to save the last known clock readings or log positions of peers",
				"document", p.metaKey, "error", err)
		}
		failing = err != nil
		return bytes
	}
}

// loadPeerPositions loads the persisted clock bounds and log positions of peers. It skips a corrupt
// record, because other members record the same values.
func (d *Detector) loadPeerPositions() error {
	for _, p := range []*peerPositions{d.peerClockBounds, d.peerLogPositions.peerPositions} {
		b, err := d.opts.Store.Meta(p.metaKey)
		if corruptErr, ok := errors.AsType[*storage.CorruptRecordError](err); ok {
			d.opts.Logger.Warn("failed to load the saved clock readings or log positions of peers; starting without them",
				"document", p.metaKey, "error", corruptErr)
			continue
		}
		if err == nil && b != nil {
			p.byNode, err = p.decode(b)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// clockSaveInterval is how often the clock bounds (upper limits on timestamps) that peers reported
// are saved to disk.
const clockSaveInterval = 10 * time.Second

// RunClockBoundSaver periodically persists the clock bounds that peers reported, until ctx is done.
func (d *Detector) RunClockBoundSaver(ctx context.Context) {
	clocks := d.peerClockBounds
	save := d.newSaveFunc(clocks)
	for more := true; more; {
		more = workers.Sleep(ctx, clockSaveInterval) // save one last time on shutdown
		select {
		case <-clocks.changedCh:
			save(true)
		default:
		}
	}
}

// PeerClockBound returns the highest clock bound (persisted timestamp limit) that a member has
// reported since its last restart. It returns 0 if the process argument is not the member's latest
// known process ID.
func (d *Detector) PeerClockBound(id ring.NodeID, process uint64) causal.HLC {
	if pos, _ := d.peerClockBounds.get(id); pos.processID == process {
		return causal.HLC(pos.maxSinceRestart)
	}
	return 0
}
