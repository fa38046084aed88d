package admission

import (
	"google.golang.org/grpc"

	pb "github.com/starling-db/starling/proto/starling/v1"
)

// IndexesServiceDesc returns the Indexes service descriptor with its handlers wrapped. A large
// QueryIndex request waits for a memory quota before it is decoded. The other calls are
// administrative, and check the caller's permission before they decode a large request.
func (g *Gate) IndexesServiceDesc() *grpc.ServiceDesc {
	desc := g.adminServiceDesc(pb.Indexes_ServiceDesc)
	for i, m := range g.dataServiceDesc(pb.Indexes_ServiceDesc).Methods {
		if m.MethodName == "QueryIndex" {
			desc.Methods[i] = m
		}
	}
	return desc
}

// indexRequest is a request to create or drop a secondary index.
type indexRequest interface {
	GetBucket() string
	GetIndex() string
}

// indexAuditTarget formats the audit log's target field as "INDEX on BUCKET".
var indexAuditTarget = auditTargetFunc(wholeRequest[indexRequest], func(r indexRequest) string {
	return r.GetIndex() + " on " + reportedBucketName(r.GetBucket())
})
