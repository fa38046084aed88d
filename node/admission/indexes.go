package admission

import (
	"google.golang.org/grpc"

	pb "github.com/starling-db/starling/proto/starling/v1"
)

// IndexesServiceDesc returns the Indexes service descriptor. Queries are wrapped as in KVServiceDesc,
// and the other calls as in ClusterServiceDesc.
func (g *Gate) IndexesServiceDesc() *grpc.ServiceDesc {
	desc := g.adminServiceDesc(pb.Indexes_ServiceDesc)
	for i, m := range g.dataServiceDesc(pb.Indexes_ServiceDesc).Methods {
		if m.MethodName == "QueryIndex" {
			desc.Methods[i] = m
		}
	}
	return desc
}

type indexRequest interface {
	GetBucket() string
	GetIndex() string
}

var indexAuditTarget = auditTargetFunc(wholeRequest[indexRequest], func(r indexRequest) string {
	return r.GetIndex() + " on " + reportedBucketName(r.GetBucket())
})
