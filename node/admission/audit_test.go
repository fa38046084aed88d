package admission

import (
	"fmt"
	"slices"
	"testing"
	"time"

	pb "github.com/starling-db/starling/proto/starling/v1"
)

// A new administrative RPC must be audited, unless it is added to the read-only methods here.
func TestEveryAdministrativeMethodIsAudited(t *testing.T) {
	readOnly := []string{
		"Status", "Ring", "Locate", "Hints", "ListBuckets", "ListTasks", "GetTask", "PlanChanges", "DescribeArchive",
		"ListUserQuotas",
		"ListUndoItems", "ListDrills", "DescribeRing", "ListRights", "ListSlowRequests", "GetActivity",
		"Top",
	}
	for _, m := range pb.Cluster_ServiceDesc.Methods {
		_, audited := auditTargetByMethod["/"+pb.Cluster_ServiceDesc.ServiceName+"/"+m.MethodName]
		if audited == slices.Contains(readOnly, m.MethodName) {
			t.Errorf("%s must be either in auditTargetByMethod or in the list of read-only methods", m.MethodName)
		}
	}
	if len(pb.Cluster_ServiceDesc.Streams) > 0 {
		t.Error("ClusterServiceDesc does not limit the messages of streaming methods")
	}
}

func TestRefusalAuditEntriesAreLimited(t *testing.T) {
	var b auditRateLimiter
	now := time.Now()
	flood := func(user func(i int) string) (logged int) {
		for i := range 10 * maxAuditedRefusals {
			if b.allow(user(i), now) {
				logged++
			}
		}
		return logged
	}
	if got := flood(func(int) string { return "app" }); got != maxAuditedRefusalsPerUser {
		t.Errorf("one user got %d entries, want %d", got, maxAuditedRefusalsPerUser)
	}
	if !b.allow("ann", now) {
		t.Error("one user's flood hides the refusal of another")
	}
	now = now.Add(denialLogInterval)
	if got := flood(func(i int) string { return fmt.Sprint(i) }); got != maxAuditedRefusals || len(b.byUser) > got {
		t.Errorf("many users got %d entries and %d counters, want %d", got, len(b.byUser), maxAuditedRefusals)
	}
}
