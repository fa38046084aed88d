package client

import (
	"context"
	"time"

	pb "github.com/starling-db/starling/proto/starling/v1"
)

// SlowRequest describes a request that exceeded a node's --slow-request threshold.
type SlowRequest struct {
	// Time is when the request ended, by the node's clock.
	Time time.Time
	// Node is the name of the reporting node. A forwarded write is reported by both nodes involved.
	Node string
	// Op is the operation name used in metrics, such as "get".
	Op string
	// Bucket is the name of the bucket.
	Bucket string
	// User is the caller. It is empty for an anonymous caller, and if FromNode is true.
	User string
	// Token is the item's position on the ring, or 0 if the request covers several partition keys.
	Token uint64
	// Took is the duration of the request.
	Took time.Duration
	// Outcome is "ok" or the error reason.
	Outcome string
	// WaitedFor describes where the request spent its time, longest wait first.
	WaitedFor string
	// Room is the time that the request waited for the node to have enough free memory quota.
	Room time.Duration
	// ForwardedTo is the name of the node to which the request was forwarded, if any.
	ForwardedTo string
	// Forwarded is the time spent waiting for the node in ForwardedTo.
	Forwarded time.Duration
	// FromNode is true if the request was forwarded from another node.
	FromNode bool
	// Explain is the coordinator's trace. It is nil if this node did not coordinate the request.
	Explain *Explain
}

// SlowRequests is the combined slow request log of the live nodes.
type SlowRequests struct {
	// Requests is ordered by end time, newest first. Each node retains its last 100 slow requests.
	Requests []SlowRequest
	// Missing lists the names of the nodes that did not respond.
	Missing []string
}

// SlowRequests returns the recent slow requests from all live nodes.
//
// Supported options: [Timeout] and [LocalOnly].
func (c *Client) SlowRequests(ctx context.Context, opts ...CallOption) (*SlowRequests, error) {
	req := &pb.ListSlowRequestsRequest{Local: newCallOptions(opts).localOnly}
	reply, err := invokeCluster(ctx, c, newAdminCall("slow requests", kindRead, opts, optLocalOnly),
		pb.ClusterClient.ListSlowRequests, req)
	if err != nil {
		return nil, err
	}
	return &SlowRequests{Missing: reply.Missing,
		Requests: mapSlice(reply.Requests, func(r *pb.SlowRequest) SlowRequest {
			return SlowRequest{
				Time: time.UnixMilli(r.GetEndedMs()), Node: r.GetNode(), Op: r.GetOp(), Bucket: r.GetBucket(),
				User: r.GetUser(), Token: r.GetToken(),
				Took: durationFromMicros(r.GetDurationUs()), Outcome: r.GetOutcome(), WaitedFor: r.GetWaitedFor(),
				Room:        durationFromMicros(r.GetRoomUs()),
				ForwardedTo: r.GetForwardedTo(), Forwarded: durationFromMicros(r.GetForwardedUs()),
				FromNode: r.GetForwarded(), Explain: explainFromProto(r.GetExplain()),
			}
		})}, nil
}
