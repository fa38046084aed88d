package metadata

import (
	"context"
	"fmt"
	"strings"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/protocol/callopts"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// TableValidator checks native requests against the schema of a DynamoDB table, which only the
// DynamoDB adapter can interpret. It must be safe for concurrent use, and must not modify its arguments.
type TableValidator interface {
	// CheckBucket returns an error if the schema of a new table is invalid, or contradicts its indexes.
	CheckBucket(b *pb.Bucket) error
	// CheckCreateIndex returns an error if the schema defines the index differently.
	CheckCreateIndex(b *pb.Bucket, ix *pb.Index) error
	// CheckDropIndex returns an error if the table must keep the index.
	CheckDropIndex(b *pb.Bucket, ix *pb.Index) error
	// CheckKey returns an error if key does not have the form of the table's keys.
	CheckKey(b *Bucket, key causal.ItemKey) error
	// CheckRange is like CheckKey for a partition key and bounds on the sort key, which may be empty.
	CheckRange(b *Bucket, partitionKey []byte, bounds ...[]byte) error
	// NormalizeItem returns the stored form of value, or an error unless it is an item with this key.
	NormalizeItem(b *Bucket, key causal.ItemKey, value []byte) ([]byte, error)
}

// WithTableAccess exempts the calls made with the returned context from the rules that protect tables
// and stream logs. Permissions still apply. The exemption never leaves the process.
func WithTableAccess(ctx context.Context) context.Context {
	return callopts.With(ctx, func(o *callopts.Options) { o.TableAccess = true })
}

// HasTableAccess reports whether ctx derives from WithTableAccess.
func HasTableAccess(ctx context.Context) bool { return callopts.From(ctx).TableAccess }

// IsTableSchema reports whether a linearizable bucket with this schema is a DynamoDB table.
func IsTableSchema(schema string) bool { return parseTableSchema(schema) != nil }

// IsStreamLogName reports whether a bucket name is reserved for the log of a DynamoDB stream.
func IsStreamLogName(name string) bool { return strings.HasPrefix(name, StreamLogPrefix) }

// CheckStreamLogAccess returns an *InvalidSettingError if a native request names a stream log.
func CheckStreamLogAccess(ctx context.Context, name string) error {
	if IsStreamLogName(name) && !HasTableAccess(ctx) {
		return &InvalidSettingError{name, "name", "is reserved for the log of a stream; use the DynamoDB API"}
	}
	return nil
}

// isLogOfDeletedTable reports whether name is that of a stream log whose table no longer exists.
func (s *Snapshot) isLogOfDeletedTable(name string) bool {
	var tableID uint64
	if _, err := fmt.Sscanf(name, StreamLogPrefix+"%x-", &tableID); err != nil {
		return false
	}
	_, exists := s.BucketByID(tableID)
	return !exists
}

// isGuardedTable reports whether a request for b is a native request for a table.
func isGuardedTable(ctx context.Context, b *pb.Bucket) bool {
	isLinearizable := b.GetConflict() == pb.ConflictPolicy_CONFLICT_POLICY_LINEAR
	return isLinearizable && !HasTableAccess(ctx) && IsTableSchema(string(b.GetSchema()))
}

func tableTTLError(name string) error {
	return &InvalidSettingError{name, "ttl", "cannot be set for a DynamoDB table; use UpdateTimeToLive"}
}

// guardCreate refuses the native creation of a stream log or of an invalid table.
func guardCreate(ctx context.Context, v TableValidator, b *pb.Bucket) error {
	if err := CheckStreamLogAccess(ctx, b.GetName()); err != nil {
		return err
	}
	if err := checkSchemaSize(b.GetName(), b.GetSchema()); err != nil {
		return err
	}
	switch {
	case !isGuardedTable(ctx, b):
		return nil
	case b.GetTtlMs() != 0:
		return tableTTLError(b.GetName())
	case parseTableSchema(string(b.GetSchema())).Stream != nil:
		return &InvalidSettingError{b.GetName(), "schema", "must not have a stream; enable it with UpdateTable"}
	case v == nil:
		return nil
	}
	if err := v.CheckBucket(b); err != nil {
		return &InvalidSettingError{b.GetName(), "schema", "cannot be used: " + err.Error()}
	}
	return nil
}

// guardTTLChange refuses a native change of the default TTL that would expire items or stream records.
func guardTTLChange(ctx context.Context, b *pb.Bucket, ttl *pb.TimeToLive) error {
	if ttl.GetKind() == nil {
		return nil
	}
	if !ttl.GetNone() && isGuardedTable(ctx, b) {
		return tableTTLError(b.GetName())
	}
	return CheckStreamLogAccess(ctx, b.GetName())
}

// guardSchemaChange refuses a native request that changes a table's schema, or turns a bucket with
// unchecked items into a table. It examines the expected schema, because b's may be outdated.
func guardSchemaChange(ctx context.Context, b *Bucket, req *pb.AlterBucketRequest) error {
	if HasTableAccess(ctx) {
		return nil
	}
	concernsTable := IsTableSchema(string(req.GetIfSchema())) || IsTableSchema(string(req.GetSchema()))
	if concernsTable && b.Policy == causal.Linear {
		return &InvalidSettingError{b.Name, "schema",
			"cannot be changed to or from that of a DynamoDB table; use CreateTable or UpdateTable"}
	}
	return CheckStreamLogAccess(ctx, b.Name)
}

// guardIndex applies check to the native creation or removal of a table's index.
func guardIndex(
	ctx context.Context, v TableValidator, b *pb.Bucket, ix *pb.Index,
	check func(TableValidator, *pb.Bucket, *pb.Index) error,
) error {
	if v == nil || !isGuardedTable(ctx, b) {
		return CheckStreamLogAccess(ctx, b.GetName())
	}
	if err := check(v, b, ix); err != nil {
		return &InvalidSettingError{b.GetName(), "indexes", fmt.Sprintf("cannot be changed: %v", err)}
	}
	return nil
}
