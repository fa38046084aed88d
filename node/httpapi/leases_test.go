package httpapi

import (
	"errors"
	"testing"

	"google.golang.org/grpc/codes"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/testcluster"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

func TestRefusedLeaseIsRejected(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		cluster := testcluster.New(t, testcluster.Options{Nodes: 2, API: New})
		c := newCaller(t, cluster, nil)
		token := c.do("POST leases/leases/held?ttl=1h", "").want(200).field("token")
		cluster.Stop(1)
		cluster.Eventually("n2 is down", func() bool { return cluster.Liveness(1, 0) != pb.Liveness_LIVENESS_ALIVE })
		for _, line := range []string{
			"POST leases/leases/free", "PUT leases/leases/held?token=" + token, "DELETE leases/leases/held?token=" + token,
		} {
			c.do(line, "").want(503, "reason=QUORUM_UNAVAILABLE", "outcome=rejected")
		}
	})
}

func TestLeaseStaysUnknownAfterRejectedRetry(t *testing.T) {
	err := errors.Join(client.ErrOutcomeUnknown, &client.Error{Code: codes.PermissionDenied, Reason: reasonForbidden})
	if p := leaseWriteProblem(err); p.Reason != reasonOutcomeUnknown {
		t.Errorf("the reason is %s, want %s", p.Reason, reasonOutcomeUnknown)
	}
}
