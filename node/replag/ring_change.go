package replag

import (
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

const (
	ringChangeRecordName   = "node/ring-change"
	ringChangeRecordFormat = 1
	ringChangeRecordSize   = 1 + 8 + 8
)

// ringChange dates the start of an epoch. The zero value describes the first ring, which nothing precedes.
//
// It is stored because watermarks stand still while a node is down. They would never pass a date that a
// restarted node took from its clock.
type ringChange struct {
	epoch   uint64
	knownAt causal.HLC // a time at which this node knew the epoch
}

// observe returns the date that follows from this node's own report, whose gap includes the start of its epoch.
func (c ringChange) observe(own *peerpb.DeliveryReport) ringChange {
	gap := causal.HLC(own.GetGap())
	// An earlier gap in the same epoch means that a fast clock was corrected.
	if own != nil && gap != endOfTime && (own.Epoch != c.epoch || gap < c.knownAt) {
		return ringChange{epoch: own.Epoch, knownAt: gap}
	}
	return c
}

// isPassedBy reports whether a low watermark comes from a round at epoch e. Before the first such round, every
// node has confirmed that it has delivered the partition's old hints and handed over its old replica.
func (c ringChange) isPassedBy(e *ring.Epoch, lowWatermark causal.HLC) bool {
	return c.epoch == e.Number && !e.Joint() && lowWatermark >= c.knownAt
}

func (c ringChange) encode() []byte {
	b := binary.BigEndian.AppendUint64([]byte{ringChangeRecordFormat}, c.epoch)
	return binary.BigEndian.AppendUint64(b, uint64(c.knownAt))
}

func decodeRingChange(b []byte) (ringChange, error) {
	if len(b) != ringChangeRecordSize || b[0] != ringChangeRecordFormat {
		return ringChange{}, fmt.Errorf("the record of %d bytes is not in format %d", len(b), ringChangeRecordFormat)
	}
	return ringChange{epoch: binary.BigEndian.Uint64(b[1:]), knownAt: causal.HLC(binary.BigEndian.Uint64(b[9:]))}, nil
}

func loadRingChange(store *storage.Store) (ringChange, error) {
	b, err := store.Meta(ringChangeRecordName)
	if b == nil || err != nil {
		return ringChange{}, err
	}
	return decodeRingChange(b)
}

// dateRingChange updates m.ringChange. If the date cannot be stored, the next poll tries again.
func (m *Monitor) dateRingChange(own *peerpb.DeliveryReport) {
	next := m.ringChange.observe(own)
	if next != m.ringChange && m.opts.Store.SetMeta(ringChangeRecordName, next.encode()) == nil {
		m.ringChange = next
	}
}

// IsPastRingChange reports whether any owner of a partition has reported that a watermark round has passed
// the start of epoch e. It does not block.
//
// This survives a restart, but an owner's proof of its staleness does not. The restart is a gap, so the
// proof needs another watermark round, for which a restarted leader asks all members if the ring has ever
// changed. Until then, bounded reads ask all reachable nodes.
func (m *Monitor) IsPastRingChange(e *ring.Epoch, group, partition int) bool {
	latest := m.latest.Load()
	return e.Number == 0 || slices.ContainsFunc(e.Owners(partition, group), func(id ring.NodeID) bool {
		if id == m.opts.View.Self() {
			return slices.Contains(latest.local.groupsPast(e), uint32(group))
		}
		report := latest.reports[id]
		return report.GetEpoch() == e.Number && slices.Contains(report.GetGroupsPastRingChange(), uint32(group))
	})
}
