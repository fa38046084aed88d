package client_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"google.golang.org/grpc/codes"

	"github.com/starling-db/starling/client"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/memcluster"
)

func TestQuotaErrorKeepsAnUnknownOutcome(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := startCluster(t, 3)
		for reason, sentinel := range map[pb.Reason]error{
			pb.Reason_REASON_BUCKET_QUOTA: client.ErrBucketQuota, pb.Reason_REASON_RATE_QUOTA: client.ErrRateQuota,
		} {
			c := openClient(t, cluster)
			var tries atomic.Int32
			cluster.Intercept(func(_ context.Context, method string, _ any) error {
				switch {
				case method != "Put":
					return nil
				case tries.Add(1) == 1:
					return memcluster.ServerError(codes.Unavailable, pb.Reason_REASON_OUTCOME_UNKNOWN, "no answer", 2, 1, 0)
				}
				return memcluster.ServerError(codes.ResourceExhausted, reason, "over quota", 0, 0, 0)
			})
			_, err := c.Put(t.Context(), bucket, client.NewKey("k", ""), nil)
			if !errors.Is(err, client.ErrOutcomeUnknown) || errors.Is(err, sentinel) { // the sentinel promises no effect
				t.Errorf("%v after an unknown outcome: %v", reason, err)
			}
		}
	})
}
