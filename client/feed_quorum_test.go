package client_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/starling-db/starling/client"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/memcluster"
)

// If a changed item cannot be read from a quorum, Watch fails instead of retrying forever.
func TestWatchEndsWithoutAQuorum(t *testing.T) {
	configure := withArchive(t)
	synctest.Test(t, func(t *testing.T) {
		cluster := memcluster.StartWith(t, configure, "default")
		c := openClient(t, cluster)
		if err := c.SetArchiving(t.Context(), true); err != nil {
			t.Fatal(err)
		}
		time.Sleep(2 * time.Second)
		from := time.Now()
		if _, err := c.Set(t.Context(), bucket, client.NewKey("k", ""), []byte("v")); err != nil {
			t.Fatal(err)
		}
		cluster.InterceptReplies(func(_ context.Context, _ string, m any) error {
			if reply, ok := m.(*pb.WatchResponse); ok && len(reply.GetChanges()) > 0 {
				return memcluster.ServerError(codes.Unavailable, pb.Reason_REASON_QUORUM_UNAVAILABLE,
					"too few replicas")
			}
			return nil
		})
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		var last error
		for _, err := range c.Watch(ctx, bucket, client.WatchOptions{From: from}) {
			last = err
		}
		if !errors.Is(last, client.ErrQuorum) {
			t.Errorf("the watch ends with %v, want ErrQuorum", last)
		}
	})
}

// A running Watch survives an outage of all nodes if the outage is shorter than its timeout.
func TestWatchResumesWithinItsTimeout(t *testing.T) {
	for outage, wantErr := range map[time.Duration]bool{20 * time.Second: false, 2 * time.Minute: true} {
		configure := withArchive(t)
		synctest.Test(t, func(t *testing.T) {
			cluster := memcluster.StartWith(t, configure, "default")
			c := openClient(t, cluster)
			if err := c.SetArchiving(t.Context(), true); err != nil {
				t.Fatal(err)
			}
			start := time.Now().Add(5 * time.Second)
			cluster.InterceptReplies(func(_ context.Context, _ string, m any) error {
				if _, ok := m.(*pb.WatchResponse); ok && time.Now().After(start) && time.Since(start) < outage {
					return memcluster.ServerError(codes.Unavailable, pb.Reason_REASON_NOT_READY, "restarting")
				}
				return nil
			})
			for _, err := range c.Watch(t.Context(), bucket, client.WatchOptions{}, client.Timeout(30*time.Second)) {
				if err == nil && time.Since(start) < outage {
					continue
				}
				if (err != nil) != wantErr {
					t.Errorf("outage of %v: got %v after %v", outage, err, time.Since(start))
				}
				break
			}
		})
	}
}
