package dynamodb

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/node/dynamodb/stream"
	"github.com/starling-db/starling/node/dynamodb/table"
)

const (
	streamRetention  = 24 * time.Hour
	iteratorLifetime = 15 * time.Minute
	// batchLifetime keeps an iterator at the trim horizon usable.
	batchLifetime = streamRetention + iteratorLifetime
	// maxConcurrentHeads limits the heads that one request or publisher reads at once.
	maxConcurrentHeads = 25
)

// streamLog describes the bucket that holds a stream's heads and batches. Its JSON is the schema of that
// bucket, because a stream outlives its table.
type streamLog struct {
	Table   string
	TableID uint64 // the ID of the table's bucket
	Key     table.Key
	Stream  table.Stream // without a State
	// Generation selects one of the streams that accepted losses have divided the log into; see
	// stream_loss.go. The schema has the latest one, because the cluster forgets the losses of a deleted table.
	Generation int64 `json:",omitempty"`
}

// log returns the log of the table's latest stream, which must not be nil, in its first generation.
func (t *tableInfo) log() *streamLog {
	l := &streamLog{Table: t.Name, TableID: t.bucket.ID, Key: t.Key, Stream: *t.Stream}
	l.Stream.State = ""
	return l
}

func (l *streamLog) bucket() string {
	return fmt.Sprintf("%s%x-%d", metadata.StreamLogPrefix, l.TableID, l.Stream.ID)
}

func streamARN(tableName string, s *table.Stream, generation int64) string {
	return arnPrefix + tableName + "/stream/" + s.Label(generation)
}

func (l *streamLog) arn() string { return streamARN(l.Table, &l.Stream, l.Generation) }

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

// localLogs returns the logs in this node's metadata, by the name of their bucket. That bucket may not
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

func (l *streamLog) encode() string {
	schema, _ := json.Marshal(l) // every field can be encoded
	return string(schema)
}

// ensureLog creates the bucket of a table's stream, with the table's placement, unless it exists. It keeps
// the generation in the bucket's schema up to date.
func (a *api) ensureLog(ctx context.Context, t *tableInfo) error {
	l := t.log().inGeneration(a.visibleGeneration(t))
	if b, exists := a.node.Metadata().Bucket(l.bucket()); exists {
		if stored := parseLog(b); stored == nil || stored.Generation >= l.Generation {
			return nil
		}
		_, err := a.client.AlterBucket(ctx, b.Name, client.BucketChange{Schema: l.encode(), IfSchema: b.Schema})
		if errors.Is(err, client.ErrPrecondition) { // another node was first
			return nil
		}
		return err
	}
	b := client.Bucket{
		Name: l.bucket(), Conflict: client.ConflictLinearizable, Schema: l.encode(),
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
	l := a.currentLog(t.log())
	if err := a.ensureLog(ctx, t); err != nil {
		return err
	}
	return a.forEachShard(l.Stream.NumShards(), func(shard int) error { return a.openHead(ctx, l, shard) })
}

// forEachShard calls f for 0 to n-1, until a call fails. It makes several calls at once, because a request
// has no time for a hundred round trips between regions.
func (a *api) forEachShard(n int, f func(int) error) error {
	step := min(max(a.node.Config.MaxInFlight/8, 1), maxConcurrentHeads)
	for first := 0; first < n; first += step {
		errs := make([]error, min(step, n-first))
		workers.ParallelFor(len(errs), func(i int) { errs[i] = f(first + i) })
		if err := cmp.Or(errs...); err != nil {
			return err
		}
	}
	return nil
}

// openHead creates a shard's head unless it exists. Replacing the head of an earlier generation also
// stops the publishers on nodes that have not heard of the loss.
func (a *api) openHead(ctx context.Context, l *streamLog, shard int) error {
	for {
		head, err := a.readHead(ctx, l, shard)
		if err != nil || head.exists {
			return err
		}
		if err := a.storeHead(ctx, l, shard, head); !errors.Is(err, client.ErrPrecondition) {
			return err
		}
	}
}

// storedHead is a head with the result of the read that returned it.
type storedHead struct {
	stream.Head
	versions []client.Version
	// exists is false if the generation has no head yet. Head is then the one with which it begins.
	exists bool
}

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

// readHead returns a shard's head in the generation of l. It fails if a later generation has begun.
func (a *api) readHead(ctx context.Context, l *streamLog, shard int) (storedHead, error) {
	var head stream.Head
	versions, err := a.readLog(ctx, l, stream.HeadKey(shard), &head)
	switch {
	case err != nil:
		return storedHead{}, err
	case head.Generation > l.Generation:
		return storedHead{}, unavailablef("an accepted loss of data has ended stream %s", l.arn())
	case head.Generation < l.Generation, len(versions) == 0:
		return storedHead{Head: stream.Head{Generation: l.Generation, Next: l.Generation}, versions: versions}, nil
	}
	return storedHead{Head: head, versions: versions, exists: true}, nil
}

func (a *api) storeHead(ctx context.Context, l *streamLog, shard int, h storedHead) error {
	_, err := a.client.Put(ctx, l.bucket(), stream.HeadKey(shard), stream.Encode(h.Head), ifUnchanged(h.versions))
	return err
}

// storeBatch stores a batch at key, unless another publisher has. It returns the batch that is there.
func (a *api) storeBatch(
	ctx context.Context, l *streamLog, key client.Key, batch stream.Batch,
) (_ stream.Batch, isOwn bool, _ error) {
	put := func(b stream.Batch, replaced []client.Version) error {
		b.Time = time.Now().Unix()
		_, err := a.client.Put(ctx, l.bucket(), key, stream.Encode(b), ifUnchanged(replaced), client.TTL(batchLifetime))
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
