package admission

import (
	"google.golang.org/grpc"

	pb "github.com/starling-db/starling/proto/starling/v1"
)

// GuaranteesServiceDesc is like KVServiceDesc for the Guarantees service, which provides session
// guarantees such as read-your-writes.
func (g *Gate) GuaranteesServiceDesc() *grpc.ServiceDesc {
	return g.dataServiceDesc(pb.Guarantees_ServiceDesc)
}

// unwrapSessionGuarantee returns the KV method and request inside a call to the Guarantees service,
// which adds session guarantees such as read-your-writes to KV requests. The call then gets the
// same permissions, limits and metrics as the plain KV call. Other calls are returned unchanged.
func unwrapSessionGuarantee(method string, req any) (string, any) {
	if writtenAt, ok := req.(*pb.WrittenAtGetRequest); ok {
		req = writtenAt.GetBounded()
	}
	if bounded, ok := req.(*pb.BoundedGetRequest); ok {
		// The read may have to wait for every datacenter, so it gets the time and the limit of level all.
		return pb.KV_Get_FullMethodName, &pb.GetRequest{
			Bucket: bounded.GetGet().GetBucket(), Key: bounded.GetGet().GetKey(),
			Options: &pb.ReadOptions{R: &pb.Consistency{Kind: &pb.Consistency_Level{Level: pb.Level_LEVEL_ALL}}},
		}
	}
	wrapper, _ := req.(*pb.GuaranteedRequest)
	switch r := wrapper.GetRequest().(type) {
	case *pb.GuaranteedRequest_Get:
		return pb.KV_Get_FullMethodName, r.Get
	case *pb.GuaranteedRequest_Put:
		return pb.KV_Put_FullMethodName, r.Put
	case *pb.GuaranteedRequest_Delete:
		return pb.KV_Delete_FullMethodName, r.Delete
	case *pb.GuaranteedRequest_Increment:
		return pb.KV_Increment_FullMethodName, r.Increment
	}
	return method, req
}
