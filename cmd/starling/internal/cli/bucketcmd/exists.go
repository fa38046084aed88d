package bucketcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/cmd/starling/internal/cli/render"
)

// ErrOtherPolicy is wrapped, beside client.ErrBucketExists, by the error of bucket create if the existing bucket
// has another conflict policy. Unlike the other settings, the policy cannot have been altered.
var ErrOtherPolicy = errors.New("the conflict policy cannot be changed")

// addPolicyMismatch returns exists, the error for an existing bucket, and adds whether that bucket has
// another conflict policy than want.
func addPolicyMismatch(ctx context.Context, c *client.Client, name string, want client.Conflict, exists error) error {
	b, err := cmdenv.FindBucket(ctx, c, name)
	if err != nil {
		return err
	}
	if want = cmp.Or(want, client.ConflictSiblings); b == nil || b.Conflict == want {
		return exists
	}
	return fmt.Errorf("%w: it is %s instead of %s, and %w", exists,
		render.ConflictPolicyName(b.Conflict), render.ConflictPolicyName(want), ErrOtherPolicy)
}
