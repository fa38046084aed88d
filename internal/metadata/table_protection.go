package metadata

import (
	"context"
	"fmt"

	"github.com/starling-db/starling/internal/peerpb"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// ProtectsFromDeletion reports whether a schema turns on deletion protection for the table with the given name.
// A table that was restored under another name does not inherit the protection.
func ProtectsFromDeletion(schema, name string) bool {
	s := parseTableSchema(schema)
	return s != nil && s.DeletionProtection && s.Name == name
}

// guardDrop refuses to drop a protected table, whichever API asks. A restore that has created its table can still be
// stopped that way, because the table has nothing but the archive's items.
func guardDrop(e *peerpb.BucketEntry) error {
	b := e.GetBucket()
	if r := activeRestore(e); r != nil && r.GetBegunHlc() == b.GetCreatedHlc() {
		return nil
	}
	if b.GetConflict() == pb.ConflictPolicy_CONFLICT_POLICY_LINEAR && ProtectsFromDeletion(string(b.GetSchema()), b.GetName()) {
		return &InvalidSettingError{b.GetName(), "name", "refers to a DynamoDB table that is protected against deletion; " +
			"first disable its deletion protection with UpdateTable"}
	}
	return nil
}

// awaitEarlierDrops completes a schema change that has protected table b. The caller must not hold opLock.
//
// A drop that reads the schema from now on finds the protection. One that has read it already overrides the change,
// and holds its node's opLock until then. Waiting for the members' locks reveals such a drop, so that the two requests
// do not both succeed. A member that does not answer is passed over, because a table must be protectable while a node
// is down.
func (c *Catalog) awaitEarlierDrops(ctx context.Context, b *Bucket) error {
	ctx, cancel := context.WithTimeout(ctx, ConfirmationTimeout(ctx, commitGracePeriod))
	defer cancel()
	_ = c.syncMembers(ctx)
	if _, exists := c.meta.Snapshot().BucketByID(b.ID); !exists {
		return fmt.Errorf("bucket %q: %w", b.Name, ErrUnknownBucket)
	}
	return nil
}
