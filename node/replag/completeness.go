package replag

import (
	"encoding/binary"
	"fmt"
	"slices"
	"time"

	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

const (
	recordName       = "node/replication-lag"
	recordFormat     = 1
	recordHeaderSize = 1 + 8
)

// completeness holds a bound for each replication group, in Unix milliseconds. The replicas that a
// node owns at the epoch durably hold every write that was acknowledged earlier. Zero means unknown.
type completeness struct {
	epoch    uint64
	beforeMs []int64
	// provenBefore holds the bounds that this process has proved by polls at the epoch, on its monotonic
	// clock. They depend on no wall clock. They are not stored, so they cannot outlast a disk rollback.
	provenBefore []time.Time
	// groupsPastRingChange is as in peerpb.DeliveryReport. It is not stored, because it follows from the watermarks.
	groupsPastRingChange []uint32
}

// groupsPast returns the groups whose low watermarks are known to have passed the start of epoch e.
func (c completeness) groupsPast(e *ring.Epoch) []uint32 {
	if e.Number != c.epoch {
		return nil
	}
	return c.groupsPastRingChange
}

// at returns the bounds if they still apply to the node's replicas at epoch e. The start of a
// rebalance does not change the current owners.
func (c completeness) at(e *ring.Epoch) []int64 {
	rebalanceBegan := e.Joint() && e.Number == c.epoch+1
	if e.Number == c.epoch || rebalanceBegan {
		return c.beforeMs
	}
	return nil
}

func groupBound(beforeMs []int64, group int) int64 {
	if group >= len(beforeMs) {
		return 0
	}
	return beforeMs[group]
}

func (c completeness) encode() []byte {
	b := binary.BigEndian.AppendUint64([]byte{recordFormat}, c.epoch)
	for _, ms := range c.beforeMs {
		b = binary.BigEndian.AppendUint64(b, uint64(ms))
	}
	return b
}

func decodeCompleteness(b []byte) (completeness, error) {
	if len(b) < recordHeaderSize || b[0] != recordFormat || (len(b)-recordHeaderSize)%8 != 0 {
		return completeness{}, fmt.Errorf("the record of %d bytes is not in format %d", len(b), recordFormat)
	}
	c := completeness{epoch: binary.BigEndian.Uint64(b[1:])}
	for field := range slices.Chunk(b[recordHeaderSize:], 8) {
		c.beforeMs = append(c.beforeMs, int64(binary.BigEndian.Uint64(field)))
	}
	return c, nil
}

func loadCompleteness(store *storage.Store) (completeness, error) {
	b, err := store.Meta(recordName)
	if b == nil || err != nil {
		return completeness{}, err
	}
	return decodeCompleteness(b)
}
