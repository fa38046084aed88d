package storage

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
)

// ScrubPosition is the next Merkle leaf that a scrub pass will verify. The zero value is the
// beginning.
type ScrubPosition struct {
	Bucket uint64
	Leaf   int
}

// One scrub step covers about scrubStepItems items and at most scrubStepLeaves leaves. The limits
// bound how long the step holds its snapshot, but a step always covers a whole leaf.
const (
	scrubStepItems  = 1024
	scrubStepLeaves = 256
)

// Scrub runs one step of a scrub pass. It verifies and decodes every record in a few Merkle leaves,
// and corrects the leaves as Recount does. Undecodable records are counted in the stats and queued
// for TakeCorruptKeys. Scrub returns the position of the next step; more is false after the last
// step. A corrupt Pebble block fails the store.
func (mt *MerkleTrees) Scrub(
	ctx context.Context, pos ScrubPosition, throttle func(bytes int) error,
) (stats RecountStats, next ScrubPosition, more bool, err error) {
	if err := mt.engine.enterOp(); err != nil {
		return stats, pos, false, err
	}
	defer mt.engine.ops.exit()
	bucket, first := pos.Bucket, min(max(pos.Leaf, 0), LeafCount-1)
	if first == 0 {
		var ok bool
		if bucket, ok, err = mt.nextBucket(pos.Bucket); err != nil || !ok {
			return stats, ScrubPosition{}, false, err
		}
	}
	last := mt.scrubStepEnd(bucket, first)
	if stats, err = mt.recount(ctx, LeafRange{Bucket: bucket, First: first, Last: last}, throttle); err != nil {
		return stats, pos, false, err
	}
	switch {
	case last+1 < LeafCount:
		return stats, ScrubPosition{bucket, last + 1}, true, nil
	case bucket < math.MaxUint64:
		return stats, ScrubPosition{Bucket: bucket + 1}, true, nil
	default:
		return stats, ScrubPosition{}, false, nil
	}
}

// scrubStepEnd returns the last Merkle leaf of the scrub step that starts at the given leaf. It
// chooses the end so that the step covers about scrubStepItems items.
func (mt *MerkleTrees) scrubStepEnd(bucket uint64, first int) int {
	last := first
	for items := int64(0); last < LeafCount-1 && last-first < scrubStepLeaves-1; last++ {
		items += max(mt.engine.merkleLeaves.get(leafID{bucket, uint16(last + 1)}).Items, 0)
		if items > scrubStepItems {
			break
		}
	}
	return last
}

// ScrubProgress is the persistent state of the scrubber. Times are Unix milliseconds; 0 means
// never.
type ScrubProgress struct {
	// CurrentStartMillis is the start time of the current pass, or 0 if no pass is running.
	CurrentStartMillis int64
	// LastStartMillis and LastEndMillis are the start and end times of the last complete pass.
	// Until a pass completes, LastStartMillis is the start time of the first pass.
	LastStartMillis, LastEndMillis int64
	Position                       ScrubPosition // where the current pass resumes
}

const (
	scrubMetaName = "scrub/progress"
	scrubMetaSize = 8 + 8 + 8 + 8 + 2
)

// SaveScrubProgress durably stores p.
func (mt *MerkleTrees) SaveScrubProgress(p ScrubProgress) error {
	b := binary.BigEndian.AppendUint64(nil, uint64(p.CurrentStartMillis))
	b = binary.BigEndian.AppendUint64(b, uint64(p.LastStartMillis))
	b = binary.BigEndian.AppendUint64(b, uint64(p.LastEndMillis))
	b = binary.BigEndian.AppendUint64(b, p.Position.Bucket)
	return mt.engine.setMeta(scrubMetaName, binary.BigEndian.AppendUint16(b, uint16(p.Position.Leaf)), true)
}

// ScrubProgress returns the progress stored by SaveScrubProgress, or the zero value if the record
// is missing or corrupt.
func (mt *MerkleTrees) ScrubProgress() (ScrubProgress, error) {
	b, err := mt.engine.getMeta(scrubMetaName)
	if corrupt, ok := errors.AsType[*CorruptRecordError](err); ok {
		mt.engine.logger.Warn("failed to load scrub progress; restarting the scrub from the beginning",
			"error", corrupt)
		return ScrubProgress{}, nil
	}
	if err != nil || b == nil {
		return ScrubProgress{}, err
	}
	if len(b) != scrubMetaSize {
		return ScrubProgress{}, fmt.Errorf("storage: metadata record %s has %d bytes, expected %d",
			scrubMetaName, len(b), scrubMetaSize)
	}
	number := func(pos int) uint64 { return binary.BigEndian.Uint64(b[pos:]) }
	return ScrubProgress{
		CurrentStartMillis: int64(number(0)), LastStartMillis: int64(number(8)), LastEndMillis: int64(number(16)),
		Position: ScrubPosition{Bucket: number(24), Leaf: int(binary.BigEndian.Uint16(b[32:]))},
	}, nil
}
