package integration

import (
	"context"
	"time"

	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/restore"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/internal/security/auth"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// ChangeLocalGrant grants or revokes a permission on this node only, which does not require TLS.
func (n nodeHooks) ChangeLocalGrant(g *pb.Grant, revoke bool) error {
	return n.accessControl.Manager().GrantOrRevoke([]*pb.Grant{g}, revoke)
}

// PlanClusterRestore plans a restore of all buckets and users to a time, or to the latest time if it is 0.
func (n nodeHooks) PlanClusterRestore(ctx context.Context, atMs int64) (*restore.ClusterPlan, error) {
	return n.backup.Planner.PlanCluster(ctx, &pb.RestoreClusterRequest{AtMs: atMs})
}

// SetLocalPassword sets a user's password hash on this node, and returns the node's users and grants.
func (n nodeHooks) SetLocalPassword(user, hash string) (auth.ArchiveCopy, error) {
	if err := n.accessControl.Manager().SetPassword(user, hash); err != nil {
		return auth.ArchiveCopy{}, err
	}
	return n.accessControl.Manager().ArchiveCopy()
}

// ReadFirstChanges reads the first page of a bucket's changes after since from the node's spool.
func (n nodeHooks) ReadFirstChanges(
	bucket string, since time.Time, maxItemBytes uint64,
) (*peerpb.ReadChangesReply, error) {
	b, _ := n.metadataManager.Snapshot().Bucket(bucket)
	return n.backup.Feed.ReadChanges(context.Background(), &peerpb.ReadChanges{
		BucketId: b.ID, Since: uint64(archive.BoundaryBefore(since)), MaxItemBytes: maxItemBytes,
	})
}
