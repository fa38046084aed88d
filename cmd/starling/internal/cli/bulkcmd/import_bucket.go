package bulkcmd

import (
	"cmp"
	"context"
	"fmt"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/cmd/starling/internal/cli/render"
)

// prepareBucket creates a missing target bucket, and adapts the import to its conflict policy.
// It must be called after the first row has been read, because the rows of an export carry the
// conflict policy of the original bucket.
func (i *importer) prepareBucket(ctx context.Context) error {
	name, bucket := i.flags.bucket, i.flags.targetBucket
	if bucket == nil && i.flags.noCreate {
		return fmt.Errorf("import: bucket %s: %w", name, client.ErrUnknownBucket)
	}
	policy := cmp.Or(i.exportedPolicy, client.ConflictSiblings)
	if bucket != nil {
		policy = bucket.Conflict
	}
	if i.flags.keepSiblings && policy != client.ConflictSiblings {
		return cmdenv.Usagef(
			"import: --keep-siblings requires a bucket that keeps siblings, but the conflict policy of bucket %s is %s",
			name, render.ConflictPolicyName(policy))
	}
	if bucket == nil {
		created, _, err := i.client.CreateBucket(ctx, client.Bucket{Name: name, Conflict: policy})
		if err != nil {
			return err
		}
		i.in.baseState.BucketID = created.ID
		i.env.Notef("Created bucket %s (N=%d, %s).",
			created.Name, created.N, render.ConflictPolicyName(created.Conflict))
	}
	if i.exportedPolicy != client.ConflictDefault && i.exportedPolicy != policy {
		i.env.Notef("The export comes from a bucket with conflict policy %s, "+
			"but the target bucket %s already exists and will keep its current policy (%s).",
			render.ConflictPolicyName(i.exportedPolicy), name, render.ConflictPolicyName(policy))
	}
	i.keepLatestOnly = policy != client.ConflictSiblings
	i.replacesSiblings = !i.keepLatestOnly && !i.flags.keepSiblings
	return nil
}
