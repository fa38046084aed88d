package integration

import (
	"fmt"
	"testing"

	"github.com/starling-db/starling/internal/testcluster"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// A bucket is usable through every node as soon as its creation is acknowledged, and a nonexistent
// bucket is still rejected.
func TestNewBucketsAreKnownEverywhere(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Options{Nodes: 5})
		for i := range 20 {
			name := fmt.Sprint("tenant", i)
			if _, err := c.Admin(i%5).CreateBucket(t.Context(), &pb.CreateBucketRequest{Bucket: &pb.Bucket{Name: name}}); err != nil {
				t.Fatal(err)
			}
			for at := range 5 {
				if _, err := c.tryPut(at, &pb.PutRequest{Bucket: name, Key: key("k", fmt.Sprint(at)), Value: []byte("x"), RequestId: requestID()}); err != nil {
					t.Errorf("%s through %s: %v", name, c.Name(at), err)
				}
			}
		}
		_, err := c.tryPut(3, &pb.PutRequest{Bucket: "nobody's", Key: key("k", ""), RequestId: requestID()})
		wantReason(t, "a nonexistent bucket", err, pb.Reason_REASON_UNKNOWN_BUCKET)
	})
}
