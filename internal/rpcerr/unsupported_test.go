package rpcerr

import (
	"errors"
	"fmt"
	"testing"

	"google.golang.org/grpc/codes"

	"github.com/starling-db/starling/internal/metadata"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

func TestFaultsListNodesToUpgrade(t *testing.T) {
	tooOld := fmt.Errorf("wrapped: %w", &metadata.UnsupportedFeatureError{Nodes: []string{"n2", "n3"}})
	for _, c := range []struct {
		fault *Fault
		want  string
	}{
		{FromBucketError(tooOld), "n2,n3"},
		{FromPeer(ToPeer(FromBucketError(tooOld))), "n2,n3"},
		{Rejected(codes.FailedPrecondition, pb.Reason_REASON_ARCHIVE, errors.New("backups are disabled")), ""},
	} {
		if got := c.fault.Metadata["upgrade-nodes"]; got != c.want {
			t.Errorf("%v: got nodes %q, want %q", c.fault, got, c.want)
		}
	}
}
