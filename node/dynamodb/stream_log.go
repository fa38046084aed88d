package dynamodb

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/node/dynamodb/stream"
	"github.com/starling-db/starling/node/dynamodb/table"
)

const (
	streamRetention  = 24 * time.Hour
	iteratorLifetime = 15 * time.Minute
)

// streamLog describes the bucket that holds a stream's heads and batches. Its JSON is the schema of that
// bucket, because a stream outlives its table.
type streamLog struct {
	Table   string
	TableID uint64 // the ID of the table's bucket
	Key     table.Key
	Stream  table.Stream // without a State
}

// log returns the log of the table's latest stream, which must not be nil.
func (t *tableInfo) log() *streamLog {
	l := &streamLog{t.Name, t.bucket.ID, t.Key, *t.Stream}
	l.Stream.State = ""
	return l
}

func (l *streamLog) bucket() string {
	return fmt.Sprintf("%s%x-%d", metadata.StreamLogPrefix, l.TableID, l.Stream.ID)
}

func streamARN(tableName string, s *table.Stream) string {
	return arnPrefix + tableName + "/stream/" + s.Label()
}

func (l *streamLog) arn() string { return streamARN(l.Table, &l.Stream) }

// parseLog returns nil if b is not the log of a stream.
func parseLog(b *metadata.Bucket) *streamLog {
	if !b.IsStreamLog() {
		return nil
	}
	l := new(streamLog)
	if json.Unmarshal([]byte(b.Schema), l) != nil || l.bucket() != b.Name {
		return nil
	}
	return l
}

// localLogs returns the streams in this node's metadata, by the name of their bucket. That bucket may not
// exist yet.
func (a *api) localLogs() map[string]*streamLog {
	logs := map[string]*streamLog{}
	for _, b := range a.node.Metadata().Buckets() {
		if l := parseLog(b); l != nil {
			logs[b.Name] = l
		} else if t := a.tables.get(b); t != nil && t.Stream != nil {
			logs[t.log().bucket()] = t.log()
		}
	}
	return logs
}

// tableOf returns the table whose latest stream is l, or nil if this node knows of none.
func (a *api) tableOf(l *streamLog) *tableInfo {
	if t := a.localTable(l.Table); t != nil && l.belongsTo(t) {
		return t
	}
	return nil
}

func (l *streamLog) belongsTo(t *tableInfo) bool {
	return t.bucket.ID == l.TableID && t.Stream != nil && t.Stream.ID == l.Stream.ID
}

// ensureLog creates the bucket of a table's stream, with the table's placement, unless it exists.
func (a *api) ensureLog(ctx context.Context, t *tableInfo) error {
	l := t.log()
	if _, exists := a.node.Metadata().Bucket(l.bucket()); exists {
		return nil
	}
	schema, _ := json.Marshal(l) // every field can be encoded
	b := client.Bucket{
		Name: l.bucket(), Conflict: client.ConflictLinear, Schema: string(schema),
		N: t.bucket.N, Datacenters: client.Datacenters{},
	}
	for name, n := range t.bucket.ProtoWithoutSchema().GetDatacenters() {
		b.Datacenters[name] = int(n)
	}
	_, _, err := a.client.CreateBucket(ctx, b)
	return err
}

// openShards lets publishers append to the stream. Every member must already require records.
func (a *api) openShards(ctx context.Context, t *tableInfo) error {
	if err := a.ensureLog(ctx, t); err != nil {
		return err
	}
	for shard := range stream.NumShards {
		if err := a.storeHead(ctx, t.log(), shard, storedHead{}); err != nil && !errors.Is(err, client.ErrPrecondition) {
			return err
		}
	}
	return nil
}

// storedHead is a head with the result of the read that returned it.
type storedHead struct {
	stream.Head
	versions []client.Version
}

func (h storedHead) exists() bool { return len(h.versions) > 0 }

// ifUnchanged returns the condition that an item still has the versions that a read returned.
func ifUnchanged(versions []client.Version) client.CallOption {
	if len(versions) == 0 {
		return client.IfAbsent()
	}
	return client.IfVersion(versions[0].Dot)
}

// readLog decodes an item of the log into v. It returns no versions if the item does not exist.
func (a *api) readLog(ctx context.Context, l *streamLog, key client.Key, v any) ([]client.Version, error) {
	stored, err := a.client.Get(ctx, l.bucket(), key)
	if err != nil || len(stored.Versions) == 0 {
		return nil, err
	}
	return stored.Versions, json.Unmarshal(stored.Versions[0].Value, v)
}

func (a *api) readHead(ctx context.Context, l *streamLog, shard int) (h storedHead, err error) {
	h.versions, err = a.readLog(ctx, l, stream.HeadKey(shard), &h.Head)
	return h, err
}

func (a *api) storeHead(ctx context.Context, l *streamLog, shard int, h storedHead) error {
	_, err := a.client.Put(ctx, l.bucket(), stream.HeadKey(shard), stream.Encode(h.Head), ifUnchanged(h.versions))
	return err
}

// storeBatch stores a batch at key, unless another publisher has. It returns the batch that is there.
func (a *api) storeBatch(
	ctx context.Context, l *streamLog, key client.Key, batch stream.Batch,
) (_ stream.Batch, isOwn bool, _ error) {
	ttl := streamRetention + iteratorLifetime // an iterator at the trim horizon stays usable
	put := func(b stream.Batch, replaced []client.Version) error {
		b.Time = time.Now().Unix()
		_, err := a.client.Put(ctx, l.bucket(), key, stream.Encode(b), ifUnchanged(replaced), client.TTL(ttl))
		return err
	}
	conflict := put(batch, nil)
	if !errors.Is(conflict, client.ErrPrecondition) {
		return batch, true, conflict
	}
	var existing stream.Batch
	versions, err := a.readLog(ctx, l, key, &existing)
	switch {
	case err != nil:
	case len(versions) == 0:
		err = conflict
	case time.Since(time.Unix(existing.Time, 0)) > 2*publishTimeout:
		err = put(existing, versions) // an outage must not shorten the retention
	}
	return existing, false, err
}
