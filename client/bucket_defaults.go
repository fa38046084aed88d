package client

import (
	"context"

	pb "github.com/starling-db/starling/proto/starling/v1"
)

// BucketDefaults holds the settings that a new bucket gets if its creator omits them. Zero fields
// select the built-in defaults; see [Bucket]. [Client.Ring] reports the current values.
type BucketDefaults struct {
	// N is the replication factor. It may be 0 if Datacenters is set.
	N int
	// Datacenters holds the number of replicas in each datacenter.
	Datacenters Datacenters
	// R and W are the consistency levels. They do not apply to linearizable buckets.
	R, W Level
}

// SetBucketDefaults replaces the cluster's defaults for new buckets. Existing buckets do not change.
//
// Supported options: [Timeout].
func (c *Client) SetBucketDefaults(ctx context.Context, d BucketDefaults, opts ...CallOption) error {
	_, err := invokeCluster(ctx, c, newBucketCall("set bucket defaults", kindIdempotentWrite, opts),
		pb.ClusterClient.SetBucketDefaults, &pb.SetBucketDefaultsRequest{Defaults: &pb.BucketDefaults{
			N: saturateUint32(d.N), Datacenters: d.Datacenters.proto(), R: d.R.proto(), W: d.W.proto(),
		}})
	return err
}

func bucketDefaultsFromProto(d *pb.BucketDefaults) BucketDefaults {
	return BucketDefaults{
		N: int(d.GetN()), Datacenters: datacentersFromProto(d.GetDatacenters()),
		R: levelFromProto(d.GetR()), W: levelFromProto(d.GetW()),
	}
}
