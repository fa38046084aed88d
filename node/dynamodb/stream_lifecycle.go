package dynamodb

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/internal/protocol/tableitem"
	"github.com/starling-db/starling/node/dynamodb/table"
)

// advanceStream moves a stream to its next state if it is ready. head is that of any shard.
//
// A node can see a schema that was proposed but is never chosen. Each step therefore relies only on the
// heads, or on a schema that this node has stored itself.
func (p *publisher) advanceStream(ctx context.Context, t *tableInfo, head storedHead) error {
	switch state := t.Stream.State; {
	case state == tableitem.Disabled:
		return p.dropExpiredLog(ctx)
	case state == tableitem.Disabling:
		if closedAt, err := p.streamClosedAt(ctx); err != nil || closedAt.IsZero() {
			return err
		}
		return p.changeState(ctx, state, tableitem.Disabled)
	case head.ClosedAt != 0: // a request to disable the stream failed, but has taken effect
		return p.changeState(ctx, state, tableitem.Disabling)
	case state == tableitem.Enabled:
		return nil
	}
	if err := p.passBarrier(ctx, t); err != nil {
		return err
	}
	if t.Stream.State == tableitem.Preparing {
		return p.changeState(ctx, tableitem.Preparing, tableitem.Recording)
	}
	if err := p.openShards(ctx, t); err != nil {
		return err
	}
	return p.changeState(ctx, tableitem.Recording, tableitem.Enabled)
}

// passBarrier succeeds if every member has the stream's state and index, and none can return to an earlier
// state.
func (p *publisher) passBarrier(ctx context.Context, t *tableInfo) error {
	// The first wait avoids rewriting the schema again and again while a node is down.
	if err := p.awaitMembers(ctx, t, t.bucket.Schema); err != nil {
		return err
	}
	// An earlier round has stored this very revision, so it is chosen. Another would void the confirmations.
	if t.bucket.Schema == p.barrierSchema {
		return nil
	}
	chosen, err := p.alterStream(ctx, t.Stream.State, func(*table.Schema) {})
	if err != nil {
		return err
	}
	p.barrierSchema = chosen.Encode()
	return p.awaitMembers(ctx, t, p.barrierSchema)
}

func (p *publisher) awaitMembers(ctx context.Context, t *tableInfo, schema string) error {
	const patience = 3 * time.Second
	for start := time.Now(); ; {
		waiting := p.node.MembersWithoutStream(ctx, t.bucket, schema)
		if len(waiting) == 0 {
			return nil
		}
		if time.Since(start) > patience || !workers.Sleep(ctx, patience/10) {
			return fmt.Errorf("enabling waits for nodes that are down or building its index: %s", strings.Join(waiting, ", "))
		}
	}
}

// alterStream changes the table's schema if the publisher's stream is still in the given state.
func (p *publisher) alterStream(ctx context.Context, state tableitem.State, change func(*table.Schema)) (*tableInfo, error) {
	return p.alterSchema(ctx, p.log.Table, func(t *tableInfo) error {
		if !p.log.belongsTo(t) || t.Stream.State != state {
			return client.ErrPrecondition
		}
		change(t.Schema)
		return p.checkNotLost(p.log)
	})
}

func (p *publisher) changeState(ctx context.Context, from, to tableitem.State) error {
	_, err := p.alterStream(ctx, from, func(s *table.Schema) { s.Stream.State = to })
	return err
}

func (p *publisher) closeShard(ctx context.Context) error {
	head, err := p.readHead(ctx, p.log, p.shard)
	if err != nil || head.ClosedAt != 0 {
		return err
	}
	head.Marks = nil
	head.ClosedAt = time.Now().Unix()
	return p.storeHead(ctx, p.log, p.shard, head)
}

// streamClosedAt returns when the last shard was closed, or the zero time if one is not.
func (p *publisher) streamClosedAt(ctx context.Context) (time.Time, error) {
	closedAt := make([]int64, p.log.Stream.NumShards())
	err := p.forEachShard(len(closedAt), func(shard int) error {
		head, err := p.readHead(ctx, p.log, shard)
		closedAt[shard] = head.ClosedAt
		return err
	})
	if err != nil || slices.Contains(closedAt, 0) {
		return time.Time{}, err
	}
	return time.Unix(slices.Max(closedAt), 0), nil
}

// retireOrphan closes the shard of a stream whose table was dropped or has a newer stream.
func (p *publisher) retireOrphan(ctx context.Context) error {
	if err := p.refreshTables(ctx); err != nil {
		return err
	}
	if p.tableOf(p.log) != nil {
		return client.ErrPrecondition // this node had learned of the log before the table
	}
	err := p.closeShard(ctx)
	if err == nil && p.shard == 0 {
		err = p.dropExpiredLog(ctx)
	}
	if errors.Is(err, client.ErrUnknownBucket) {
		return nil
	}
	return err
}

// dropExpiredLog removes a stream that has been closed for the retention period.
func (p *publisher) dropExpiredLog(ctx context.Context) error {
	closedAt, err := p.streamClosedAt(ctx)
	if err != nil || closedAt.IsZero() || time.Since(closedAt) < streamRetention {
		return err
	}
	if p.tableOf(p.log) != nil { // the next round drops the log, when no publisher will recreate it
		_, err := p.alterStream(ctx, tableitem.Disabled, func(s *table.Schema) { s.Stream = nil })
		return err
	}
	return p.client.DropBucket(ctx, p.log.bucket())
}
