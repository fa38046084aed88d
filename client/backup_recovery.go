package client

import (
	"context"

	pb "github.com/starling-db/starling/proto/starling/v1"
)

// PendingRecovery describes a restore that a new cluster may still await.
type PendingRecovery struct {
	// Clusters holds the IDs of the archived clusters that this cluster may be meant to replace.
	Clusters []string
	// Restoring is true while the recovery is restoring a bucket.
	Restoring bool
	// BucketsLeft is the number of archived buckets that remain to be restored, if some have been
	// restored already.
	BucketsLeft int
	// Unknown is the reason why the node cannot tell whether a recovery is pending, or empty.
	Unknown string
}

// FindPendingRecovery returns nil unless the cluster may have been created to restore another one. That
// is the case while its archive holds only other clusters or cannot be read, until backups are enabled
// or all buckets have been restored. Automation should call it before it gives applications access,
// because a write to a bucket makes [Client.RestoreCluster] fail.
//
// Supported options: [Timeout].
func (c *Client) FindPendingRecovery(ctx context.Context, opts ...CallOption) (*PendingRecovery, error) {
	reply, err := invokeCluster(ctx, c, newAdminCall("find pending recovery", kindRead, opts),
		pb.ClusterClient.DescribeArchive, &pb.DescribeArchiveRequest{FindRecovery: true})
	if err != nil {
		return nil, err
	}
	p := reply.GetPendingRecovery()
	if p == nil && !reply.GetOn() && reply.GetPlace() != "" {
		return &PendingRecovery{Unknown: "the node runs release 0.8, which cannot list the archive's clusters"}, nil
	}
	if len(p.GetClusters()) == 0 && !p.GetRestoring() && p.GetError() == "" {
		return nil, nil
	}
	return &PendingRecovery{
		Clusters: p.GetClusters(), Restoring: p.GetRestoring(), BucketsLeft: int(p.GetBucketsLeft()), Unknown: p.GetError(),
	}, nil
}
