package storage

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"slices"
	"sync/atomic"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/protocol/register"
)

// This file keeps what decides whether the copies of linearizable items count as votes. See register.Standing.

// countsAsVote is the test that every read applies to a record. It is true outside linearizable buckets.
func (r *record) countsAsVote(s register.Standing) bool {
	return s.Counts(stateBallot(r.state), r.storedWithoutVote)
}

// A partition's standing has its own record, because release 0.8 would take a longer watermark record for corrupt.
var standingPrefix = append([]byte{systemPrefix}, "standing"...)

const standingBodySize = 3 * 8

func standingKey(bits int, c Watermarks) []byte {
	return slices.Concat(standingPrefix, watermarkKey(bits, c))
}

// stageStanding adds the change of a partition's standing to b.
func stageStanding(b *batch, bits int, c Watermarks) error {
	var body []byte
	if c.Standing != (register.Standing{}) {
		for _, h := range []causal.HLC{c.Settled, c.Void, c.LowWatermark} {
			body = binary.BigEndian.AppendUint64(body, uint64(h))
		}
	}
	return b.setMeta(standingKey(bits, c), body)
}

// loadStandings adds the stored standings to a table of watermarks. A partition whose record is corrupt is rebuilt, which
// brings it every proposal that its void votes have missed.
func (ws *WatermarkStore) loadStandings(table *watermarkTable) error {
	return ws.engine.forEachRecord(standingPrefix, prefixEnd(standingPrefix), func(key, value []byte) (bool, error) {
		bits, c, _ := decodeWatermarks(key[len(standingPrefix):], nil) // the error is about the value
		if len(table.byPartition) == 0 {
			table.partitionBits = bits
		}
		if bits != table.partitionBits || bits > LeafBits || c.Partition >= 1<<bits {
			return true, nil // release 0.8 has changed the partitions since
		}
		if stored, ok := table.byPartition[[2]int{c.Group, c.Partition}]; ok {
			c = stored
		}
		body, err := verifyHeader(key, value, metaFormat)
		if err != nil || len(body) != standingBodySize {
			ws.engine.logger.Error("corrupt standing record; the partition will be rebuilt", "key", slices.Clone(key))
			c.LowWatermark, c.Rebuilding = 0, true
		} else {
			c.Void = causal.HLC(binary.BigEndian.Uint64(body[8:]))
			if causal.HLC(binary.BigEndian.Uint64(body[16:])) == c.LowWatermark { // otherwise release 0.8 has run since
				c.Settled = causal.HLC(binary.BigEndian.Uint64(body))
			}
		}
		table.set(c)
		return true, nil
	})
}

// hasOnlyVotes reports whether every linearizable record of the stripe counts as a vote.
func (s *stripe) hasOnlyVotes(standing register.Standing) bool {
	return !standing.HasVoidVotes() && s.newestUnvoted.Load() <= uint64(standing.Settled)
}

// unvotedBoundsKey holds each stripe's newestUnvoted between a clean shutdown and the next start. Like lastRunKey, it begins
// with the number of Pebble's OPTIONS file, which shows whether the store has been opened since.
var unvotedBoundsKey = append([]byte{systemPrefix}, "unvoted"...)

// saveUnvotedBounds runs during a clean shutdown. No other operation may be in flight.
func (e *engine) saveUnvotedBounds() error {
	body := slices.Clone(e.summaries.currentMarker[:optionsNumberSize])
	for i := range stripeCount {
		body = binary.BigEndian.AppendUint64(body, e.stripes[i].newestUnvoted.Load())
	}
	b := e.newBatch()
	if err := b.setMeta(unvotedBoundsKey, body); err != nil {
		return err
	}
	_, err := e.apply(b, true, metaStripe)
	return err
}

// loadUnvotedBounds runs during Open. Without a record, every copy may lack a vote until useClockForVotes sets a limit.
func (e *engine) loadUnvotedBounds() error {
	body, err := e.readOptionalMeta(unvotedBoundsKey)
	bounds, isCurrent := bytes.CutPrefix(body, e.summaries.previousMarker[:optionsNumberSize])
	for i := range stripeCount {
		switch {
		case isCurrent && len(bounds) == 8*stripeCount:
			e.stripes[i].newestUnvoted.Store(binary.BigEndian.Uint64(bounds[8*i:]))
		case !e.dir.isNew:
			e.stripes[i].newestUnvoted.Store(uint64(causal.MaxHLC))
		}
	}
	return err
}

// useClockForVotes bounds what the earlier runs of the store may have stored or lost.
func (e *engine) useClockForVotes(c *causal.Clock) {
	now := uint64(latestClusterTime(c))
	for i := range stripeCount {
		e.stripes[i].newestUnvoted.CompareAndSwap(uint64(causal.MaxHLC), now)
	}
	storeMax(&e.lastVoteLoss, now)
}

// latestClusterTime returns a timestamp that is above every ballot that a node can have proposed so far.
func latestClusterTime(c *causal.Clock) causal.HLC {
	return causal.NewHLC(c.Peek().Millis()+c.MaxOffset().Milliseconds()+1, 0)
}

// ConfirmVotes makes all stored copies durable. It returns a time after which the store has lost no proposal that it
// had accepted. See register.Round.
func (acc *Acceptor) ConfirmVotes(ctx context.Context) (lastLoss causal.HLC, err error) {
	if err := acc.engine.enterOp(); err != nil {
		return 0, err
	}
	defer acc.engine.ops.exit()
	err = cmp.Or(acc.engine.forgetFastClock(ctx), acc.engine.syncAll(ctx))
	return causal.HLC(acc.engine.lastVoteLoss.Load()), err
}

// forgetFastClock lowers the bounds that were taken from a clock that has since been set back. They would otherwise keep
// ballots from being settled for as long as that clock was ahead.
func (e *engine) forgetFastClock(ctx context.Context) error {
	clock := e.clock.Load()
	if clock == nil {
		return ErrNoClock
	}
	lower := func(bound *atomic.Uint64) {
		old := bound.Load()
		bound.CompareAndSwap(old, min(old, uint64(latestClusterTime(clock))))
	}
	lower(&e.lastVoteLoss)
	now := uint64(latestClusterTime(clock))
	for i := range stripeCount {
		if e.stripes[i].newestUnvoted.Load() <= now {
			continue
		}
		if err := e.lockStripes(ctx, i); err != nil {
			return err
		}
		lower(&e.stripes[i].newestUnvoted)
		e.stripes.unlock(i)
	}
	return nil
}
