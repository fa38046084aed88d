package client

import (
	"context"
	"time"

	pb "github.com/starling-db/starling/proto/starling/v1"
)

// SlowRequest is a request that took a node longer than its setting --slow-request.
type SlowRequest struct {
	// Time is when it ended, by the clock of its node.
	Time time.Time
	// Node is the name of the node that tells of it. Two nodes tell of a write that one forwarded to the other.
	Node string
	// Op is what metrics call the request, such as "get".
	Op     string
	Bucket string
	// Token is the position of the item on the ring, and 0 if the request is about several partition keys.
	Token uint64
	Took  time.Duration
	// Outcome is "ok", or the reason of the error.
	Outcome string
	// WaitedFor says what the request waited for, the longest wait first.
	WaitedFor string
	// Room is how long it waited for memory.
	Room time.Duration
	// ForwardedTo is the name of the node that it was forwarded to, and Forwarded how long that took.
	ForwardedTo string
	Forwarded   time.Duration
	// FromNode says that another node had forwarded it.
	FromNode bool
	// Explain describes what the node did as coordinator. It is nil if it did not coordinate.
	Explain *Explain
}

// SlowRequests are the slow requests of live nodes.
type SlowRequests struct {
	// Requests are in the order of their end, the latest first. Each node remembers its last 100.
	Requests []SlowRequest
	// Missing has the names of the nodes that did not answer.
	Missing []string
}

// SlowRequests returns the requests that took long on any node. Options: Timeout, LocalOnly.
func (c *Client) SlowRequests(ctx context.Context, opts ...CallOption) (*SlowRequests, error) {
	req := &pb.ListSlowRequestsRequest{Local: newCallOptions(opts).local}
	reply, err := ask(ctx, c, viewCall("slow requests", kindRead, opts, optLocal), pb.ClusterClient.ListSlowRequests, req)
	if err != nil {
		return nil, err
	}
	return &SlowRequests{Missing: reply.Missing, Requests: each(reply.Requests, func(r *pb.SlowRequest) SlowRequest {
		return SlowRequest{
			Time: time.UnixMilli(r.GetEndedMs()), Node: r.GetNode(), Op: r.GetOp(), Bucket: r.GetBucket(), Token: r.GetToken(),
			Took: microseconds(r.GetDurationUs()), Outcome: r.GetOutcome(), WaitedFor: r.GetWaitedFor(), Room: microseconds(r.GetRoomUs()),
			ForwardedTo: r.GetForwardedTo(), Forwarded: microseconds(r.GetForwardedUs()), FromNode: r.GetForwarded(), Explain: explainFromProto(r.GetExplain()),
		}
	})}, nil
}
