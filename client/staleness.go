package client

import (
	"context"
	"time"

	"google.golang.org/grpc"

	pb "github.com/starling-db/starling/proto/starling/v1"
)

const boundedReadsFeature = "reads with a bound on staleness"

// MaxStaleness makes [Client.Get] return a result that reflects every write that was acknowledged more than
// bound before the call, at any consistency level. One nearby replica answers if it can prove that.
// Otherwise the read asks all nodes, and fails with [ErrQuorum] if any of them does not answer. In a
// linearizable bucket, the read is linearizable. [Explain.StalenessProof] shows which happened.
//
// The bound must be at least a millisecond, and cannot be combined with a consistency level, a quorum mode
// or a session. Unless the bucket is linearizable, the cluster must have several datacenters. The call
// fails with [ErrUnsupported] until all nodes run release 0.6 or later.
func MaxStaleness(bound time.Duration) CallOption {
	return func(o *callOptions) {
		o.maxStaleness = bound
		if bound < time.Millisecond {
			o.optionErr = invalidOptionError(reasonInvalidArgument, "the bound on staleness must be at least 1ms, got %v", bound)
		}
	}
}

// getBounded implements Get with MaxStaleness. It is not hedged, because a slow attempt is probably reading
// all nodes. For the same reason, it gets the time of level All.
func (c *Client) getBounded(ctx context.Context, bucket string, key Key, o *callOptions) (*Result, error) {
	op := callSpec{
		opName: "get", feature: boundedReadsFeature, timeout: o.timeout, attemptTimeout: attemptTimeout(0),
		target: routeTarget{
			bucket: bucket, partitionKey: key.Partition, roundRobin: true, level: callLevel{requested: All, read: true},
		},
		optionErr: o.optionErr,
	}
	if o.r != 0 || o.quorumMode != 0 || o.session != nil {
		op.optionErr = invalidOptionError(reasonInvalidArgument,
			"a bound on staleness cannot be combined with a consistency level, a quorum mode or a session")
	}
	request := &pb.BoundedGetRequest{
		Get:            &pb.GetRequest{Bucket: bucket, Key: key.proto(), Options: &pb.ReadOptions{Explain: o.explain}},
		MaxStalenessMs: uint64(o.maxStaleness.Milliseconds()),
	}
	reply, err := invoke(ctx, c, op, func(ctx context.Context, e *endpoint, opts ...grpc.CallOption) (*pb.GetResponse, error) {
		return e.sessionGuarantees.GetBounded(ctx, request, opts...)
	})
	if err != nil {
		return nil, err
	}
	return c.opts.resolverFor(bucket, o).resolveResult("get", key, resultFromProto(reply))
}
