package data

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/test/compat/release"
)

// The settings of self-healing that testdata/writer chose.
const (
	goldenDelay     = 40 * time.Second
	goldenMaxPerDay = 5
)

// expendableBucket has one replica. It is marked as expendable from release 0.6.
const expendableBucket = "single"

// checkHealingRecords checks the settings and the suspension of self-healing, and the record of its
// removal of n5.
func checkHealingRecords(t *testing.T, cl *client.Client) {
	t.Helper()
	h, err := cl.DescribeSelfHealing(t.Context())
	must(t, err)
	if !h.On || h.Delay != goldenDelay || h.MaxPerDay != goldenMaxPerDay {
		t.Errorf("self-healing is %+v, want on with a delay of %v and %d actions per day", h, goldenDelay, goldenMaxPerDay)
	}
	if want := writeTime.Add(24 * time.Hour); !h.SuspendedUntil.Truncate(time.Hour).Equal(want) {
		t.Errorf("self-healing is suspended until %v, want shortly after %v", h.SuspendedUntil, want)
	}
	if h.ActionsLastDay != 1 {
		t.Errorf("self-healing counts %d actions in the last day, want 1", h.ActionsLastDay)
	}
	if got, want := automaticRemovals(t, cl), []string{"n5"}; !slices.Equal(got, want) {
		t.Errorf("self-healing has removed %q, want %q", got, want)
	}
}

// checkHealingActs removes the obstacles to self-healing one by one, until it removes the node that is away.
// It does so only if the nodes remember that this node knew of the removal of n5.
func checkHealingActs(t *testing.T, r release.Release, c *testcluster.Cluster) {
	t.Helper()
	ctx, cl := t.Context(), c.Client()
	_, err := cl.SetSelfHealing(ctx, client.SelfHealingChange{Resume: true})
	must(t, err)
	must(t, cl.SetBucketDefaults(ctx, client.BucketDefaults{}))
	const raisedBucket = "raised" // its W was 1 when the node went away
	kept := []string{"default", raisedBucket}
	if r.HasRetryMarks {
		kept = append(kept, expendableBucket)
	}
	buckets, err := cl.ListBuckets(ctx)
	must(t, err)
	for _, b := range buckets {
		if !slices.Contains(kept, b.Name) { // most have a quorum or a placement that needs the node
			must(t, cl.DropBucket(ctx, b.Name))
		}
	}

	c.Eventually("the former W of a bucket blocks self-healing", func() bool {
		time.Sleep(time.Second)
		h, err := cl.DescribeSelfHealing(ctx)
		return err == nil && h.State == client.SelfHealingBlocked && strings.Contains(h.Detail, raisedBucket+`", whose W was 1`)
	})
	must(t, cl.DropBucket(ctx, raisedBucket))
	c.EventuallyWithin(3*goldenDelay, "self-healing removes the node that is away", func() bool {
		time.Sleep(time.Second)
		return slices.Contains(automaticRemovals(t, cl), nodeName(away))
	})
}

// automaticRemovals returns the nodes whose removal self-healing has begun, in that order.
func automaticRemovals(t *testing.T, cl *client.Client) (nodes []string) {
	t.Helper()
	ring, err := cl.DescribeRing(t.Context())
	must(t, err)
	for _, event := range ring.History {
		if event.Automatic {
			nodes = append(nodes, event.Removed...)
		}
	}
	return nodes
}
