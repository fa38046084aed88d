package kv

import (
	"bytes"
	"context"
	"errors"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/rpcerr"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// This file protects DynamoDB tables and stream logs from native requests. Only the node that receives
// a request checks it, because a forwarded write does not say whether the DynamoDB adapter sent it.

var (
	errTableStream = errors.New("its stream would miss the write; use the DynamoDB API, or disable the stream")
	errTableNumber = errors.New("it cannot hold atomic numbers; use UpdateItem")
	errTablePatch  = errors.New("its items cannot be patched; use UpdateItem")
	errTableTTL    = errors.New("it cannot hold leases or values with a TTL; use another bucket, or UpdateTimeToLive")
)

// guardedBuckets refuses the lookup of a stream log by a native request.
type guardedBuckets struct{ Buckets }

func (g guardedBuckets) Bucket(ctx context.Context, name string) (*metadata.Bucket, error) {
	b, err := g.Buckets.Bucket(ctx, name)
	if err != nil {
		return nil, err
	}
	if err := metadata.CheckStreamLogAccess(ctx, name); err != nil {
		return nil, rpcerr.FromBucketError(err)
	}
	return b, nil
}

// tableGuard checks the native requests for items of tables.
type tableGuard struct {
	s         *Service
	validator metadata.TableValidator // may be nil
}

// isGuarded reports whether a request for b is a native request for a table.
func isGuarded(ctx context.Context, b *metadata.Bucket) bool {
	return b.IsTable && !metadata.HasTableAccess(ctx)
}

// tableRefusal converts the reason for refusing a request to an RPC error. It returns nil for nil.
func tableRefusal(b *metadata.Bucket, reason error) error {
	if reason == nil {
		return nil
	}
	return invalidArgument("bucket %s is a DynamoDB table: %v", rpcerr.QuoteTruncated(b.Name), reason)
}

// isDrillMarker reports whether a write is for the marker of a restore drill, which neither scans nor
// indexes return.
func isDrillMarker(key causal.ItemKey, value []byte) bool {
	return archive.IsDrillMarker(key.Partition) && !bytes.Contains(value, []byte("{"))
}

// admitWrite checks ch, which was parsed from req. It normalizes the value of a put in both.
func (g tableGuard) admitWrite(ctx context.Context, ch *conditionalWrite, req *pb.ChangeRequest) error {
	if ch.Patch != nil && ch.bucket.IsTable {
		return tableRefusal(ch.bucket, errTablePatch)
	}
	if !isGuarded(ctx, ch.bucket) || isDrillMarker(ch.Item, req.GetPut()) {
		return nil
	}
	if ch.IsIncrement {
		return tableRefusal(ch.bucket, errTableNumber)
	}
	w := &ch.Change.Write
	if err := checkStreamAndTTL(ch.bucket, w); err != nil {
		return err
	}
	put, isPut := req.GetAction().(*pb.ChangeRequest_Put)
	if !isPut {
		return g.checkKey(ctx, ch.write)
	}
	value, err := g.normalize(ch.write, put.Put)
	if err != nil {
		return err
	}
	put.Put = value
	w.Value = value
	return nil
}

// checkPut returns the error with which admitWrite would refuse a put.
func (g tableGuard) checkPut(ctx context.Context, w *write) error {
	if !isGuarded(ctx, w.bucket) || isDrillMarker(w.Item, w.Write.Value) {
		return nil
	}
	if err := checkStreamAndTTL(w.bucket, &w.Write); err != nil {
		return err
	}
	_, err := g.normalize(w, w.Write.Value)
	return err
}

func checkStreamAndTTL(b *metadata.Bucket, w *causal.Write) error {
	switch {
	case b.HasStream:
		return tableRefusal(b, errTableStream)
	case w.TTL == 0:
		return nil
	case w.TTL == b.TTL:
		return tableRefusal(b, errors.New("its default TTL would expire the item; run starling bucket alter --ttl none"))
	}
	return tableRefusal(b, errTableTTL)
}

func (g tableGuard) normalize(w *write, value []byte) ([]byte, error) {
	if g.validator == nil {
		return value, nil
	}
	value, err := g.validator.NormalizeItem(w.bucket, w.Item, value)
	if err != nil {
		return nil, tableRefusal(w.bucket, err)
	}
	return value, g.s.checkValueSize(len(value))
}

// checkKey refuses a malformed key, which would silently miss the intended item. It makes an exception
// for an invalid item that is stored under that key, so that the item can be deleted.
func (g tableGuard) checkKey(ctx context.Context, w *write) error {
	if g.validator == nil || !isGuarded(ctx, w.bucket) {
		return nil
	}
	keyErr := g.validator.CheckKey(w.bucket, w.Item)
	if keyErr == nil {
		return nil
	}
	stored, now, err := g.s.ReadState(ctx, w.bucket, w.Item)
	if err != nil {
		return err
	}
	// A transaction's write lacks the ID of its request, so any such write may be an earlier attempt.
	_, isRetry := stored.FindRequest(w.Write.RequestID)
	if stored.LiveAt(now) || isRetry || stored.Transaction().Written {
		return nil
	}
	return tableRefusal(w.bucket, keyErr)
}

// checkRange refuses a range that would select the wrong items because its numbers are not encoded.
func (g tableGuard) checkRange(ctx context.Context, b *metadata.Bucket, r *pb.QueryRequest) error {
	if !isGuarded(ctx, b) {
		return nil
	}
	return g.checkEncoded(b, r.GetPartitionKey(), r.GetFrom(), r.GetTo(), r.GetPrefix())
}

func (g tableGuard) checkEncoded(b *metadata.Bucket, partitionKey []byte, sortKeys ...[]byte) error {
	if g.validator == nil || archive.IsDrillMarker(partitionKey) {
		return nil
	}
	return tableRefusal(b, g.validator.CheckRange(b, partitionKey, sortKeys...))
}

// CheckNumberKeys refuses a native request that selects items of a table by text in place of a number key. The keys
// may be prefixes, or empty.
func (s *Service) CheckNumberKeys(ctx context.Context, b *metadata.Bucket, partitionKey, sortKey []byte) error {
	if !isGuarded(ctx, b) || len(partitionKey) == 0 {
		return nil
	}
	return s.tables.checkEncoded(b, partitionKey, sortKey)
}

// CheckArchivedPrefix is like CheckNumberKeys for a prefix of the partition keys of an archived bucket.
func (s *Service) CheckArchivedPrefix(ctx context.Context, b *pb.Bucket, prefix []byte) error {
	return s.CheckNumberKeys(ctx, archivedTable(b), prefix, nil)
}

// archivedTable returns the fields of an archived bucket that the checks of keys need.
func archivedTable(b *pb.Bucket) *metadata.Bucket {
	schema := string(b.GetSchema())
	isTable := b.GetConflict() == pb.ConflictPolicy_CONFLICT_POLICY_LINEAR && metadata.IsTableSchema(schema)
	return &metadata.Bucket{Name: b.GetName(), Schema: schema, IsTable: isTable}
}

// errIfAbsent returns the error with which a read must fail if it finds no value, or nil. A key with text in place of
// a number misses the intended item, but an invalid item that is stored under that key must remain readable.
func (g tableGuard) errIfAbsent(ctx context.Context, b *metadata.Bucket, key causal.ItemKey) error {
	return g.s.CheckNumberKeys(ctx, b, key.Partition, key.Sort)
}

func (g tableGuard) checkRangeDelete(ctx context.Context, b *metadata.Bucket, r *pb.QueryRequest) error {
	if b.HasStream && isGuarded(ctx, b) {
		return tableRefusal(b, errTableStream)
	}
	return g.checkRange(ctx, b, r)
}
