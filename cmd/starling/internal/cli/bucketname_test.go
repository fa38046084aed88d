package cli

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/memcluster"
)

// A command that is given a bucket in the place of a key says how to select the bucket.
func TestBucketNameAsKey(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := cli{cluster: memcluster.Start(t, 1)}
		c.mustRun(t, "bucket", "create", "carts")
		for _, test := range []struct {
			line           string
			code, warnings int
		}{
			{"get carts k", cmdenv.ExitNotFound, 1},
			{"set carts k", 0, 1},
			{"put carts k", 0, 1},
			{"delete carts k", cmdenv.ExitUsage, 1},
			{"delete k carts carts", 0, 1},
			{"delete carts", 0, 1},
			{"element add carts k milk", 0, 1}, // creates the default bucket and writes again
			{"element has carts k", 0, 1},
			{"element remove carts k milk", 0, 1},
			{"map set carts k name", 0, 1},
			{"map get carts k", 0, 1},
			{"map remove carts k name", 0, 1},
			{"set k carts", 0, 0},
			{"delete j k", 0, 0},
			{"delete carts k -b default", 0, 0},
			{"delete carts k -o json", cmdenv.ExitUsage, 1},
			{"delete carts k -o raw", cmdenv.ExitUsage, 1},
			{"delete carts -o raw", 0, 0},
		} {
			r := c.run(t, strings.Fields(test.line)...)
			if r.code != test.code || strings.Count(r.stderr, "pass -b carts.") != test.warnings {
				t.Errorf("%s: got %+v, want exit %d and %d warnings", test.line, r, test.code, test.warnings)
			}
		}
		c.mustRun(t, "set", "k", "kept")
		c.run(t, "delete", "carts", "k")
		if r := c.run(t, "get", "k"); r.code != 0 {
			t.Errorf("a delete that was meant for another bucket removed the item: %+v", r)
		}
		for _, line := range []string{"set carts k v", "touch carts k", "counter add carts k 1", "ring carts k"} {
			r := c.run(t, strings.Fields(line)...)
			if r.code != cmdenv.ExitUsage || !strings.Contains(r.stderr, "select a bucket with -b") {
				t.Errorf("%s: %+v", line, r)
			}
		}
	})
}

// The check for bucket names costs one request, and its failure does not affect the command.
func TestBucketNameCheckIsOptional(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := cli{cluster: memcluster.Start(t, 1)}
		var lists atomic.Int32
		c.cluster.Intercept(func(_ context.Context, method string, _ any) error {
			if !strings.HasSuffix(pb.Cluster_ListBuckets_FullMethodName, method) {
				return nil
			}
			lists.Add(1)
			return status.Error(codes.PermissionDenied, "denied")
		})
		want := runResult{out: `"default" deleted from bucket default on 1 replica
"k" deleted from bucket default on 1 replica
`}
		if got := c.run(t, "delete", "default", "k"); got != want || lists.Load() != 1 {
			t.Errorf("got %+v after %d ListBuckets calls, want %+v after 1", got, lists.Load(), want)
		}
	})
}
