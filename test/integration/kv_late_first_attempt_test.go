package integration

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/starling-db/starling/internal/testcluster"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// Attempts overlap, so the first attempt of a write can still be running after its retry has been acknowledged.

// newSplitCluster starts five nodes with the default settings, and partitions nodes 0 and 1 from the others.
func newSplitCluster(t *testing.T) *cluster {
	c := newProofCluster(t, 5)
	c.split([]int{0, 1}, []int{2, 3, 4})
	return c
}

// acceptOneOwner lets a delete or a counter reset proceed on the side of a partition that has only one owner.
var acceptOneOwner = &pb.WriteOptions{R: levelOne}

// keyOnBothSides returns a key that has one owner among nodes 0 and 1, and two among the others.
func (c *cluster) keyOnBothSides(bucket, prefix string) *pb.ItemKey {
	for i := 0; ; i++ {
		name := fmt.Sprintf("%s (%s, %d)", prefix, bucket, i)
		if owners, _ := c.Owners(bucket, []byte(name)); slices.Contains(owners, 0) != slices.Contains(owners, 1) {
			return key(name, "")
		}
	}
}

// forEachOverwrite runs test at once for each write that reads its item first.
func (c *cluster) forEachOverwrite(test func(*overlapCase)) (cases []*overlapCase) {
	var running sync.WaitGroup
	for _, w := range overlappingWrites() {
		if w.before != "absent" || !slices.Contains([]string{"set", "delete"}, strings.TrimPrefix(w.name, "batch ")) {
			continue
		}
		for _, bucket := range []string{"siblings", "merge"} {
			if bucket == "merge" && strings.HasSuffix(w.name, "set") {
				continue // a read would return only the newest of the siblings
			}
			a := writeAttempt{bucket: bucket, key: c.keyOnBothSides(bucket, w.name), id: requestID()}
			if strings.HasSuffix(w.name, "delete") {
				a.options = acceptOneOwner
			}
			o := &overlapCase{overlappingWrite: w, writeAttempt: a, c: c}
			cases = append(cases, o)
			running.Go(func() { test(o) })
		}
	}
	running.Wait()
	return cases
}

// putLater adds the value "later" to the item, with a new request ID.
func (o *overlapCase) putLater(node int) {
	ctx, cancel := context.WithTimeout(o.c.t.Context(), time.Minute)
	defer cancel()
	put := &pb.PutRequest{Bucket: o.bucket, Key: o.key, Value: []byte("later")}
	if _, err := o.c.KV(node).Put(ctx, put); err != nil {
		o.c.t.Errorf("%s: %v", o.key.GetPartitionKey(), err)
	}
}

func (o *overlapCase) hasLaterValue() bool {
	return slices.Contains(o.contents(), "later expires=false")
}

// A retry is acknowledged on one side of a network partition. A put follows on the other side, and only then does
// the first attempt read the item there.
func TestLateFirstAttemptSparesLaterPut(t *testing.T) {
	for _, tc := range []struct {
		name                 string
		first                pb.Attempt
		firstNode, retryNode int
		delay                time.Duration
	}{
		{"minority", pb.Attempt_ATTEMPT_FIRST, 0, 2, 600 * time.Millisecond},
		{"majority", pb.Attempt_ATTEMPT_FIRST, 2, 0, 1100 * time.Millisecond},
		{"minority, behind a proxy", pb.Attempt_ATTEMPT_UNSPECIFIED, 0, 2, 600 * time.Millisecond},
		{"majority, behind a proxy", pb.Attempt_ATTEMPT_UNSPECIFIED, 2, 0, 1100 * time.Millisecond},
	} {
		t.Run(tc.name, func(t *testing.T) {
			testcluster.Test(t, func(t *testing.T) {
				c := newSplitCluster(t)
				cases := c.forEachOverwrite(func(o *overlapCase) {
					if err := o.sendAt(tc.retryNode, pb.Attempt_ATTEMPT_RETRY); err != nil {
						t.Errorf("%s: %v", o.key.GetPartitionKey(), err)
					}
					time.Sleep(tc.delay)
					o.putLater(tc.firstNode)
					_ = o.sendAt(tc.firstNode, tc.first) // no client waits for the answer
				})
				c.Heal()
				c.Settle()
				for _, o := range cases {
					if !o.hasLaterValue() {
						t.Errorf("%s: the later put is lost: %q", o.key.GetPartitionKey(), o.contents())
					}
				}
			})
		})
	}
}

// A first attempt waits for a quorum on a node that has just been cut off, and then reads the node's own
// replica. By that time, the retry has succeeded, and the application has written again.
func TestSlowDeleteSparesLaterPut(t *testing.T) {
	for _, name := range []pb.Level{pb.Level_LEVEL_ONE, pb.Level_LEVEL_LOCAL_ONE} {
		t.Run(name.String(), func(t *testing.T) {
			level := &pb.Consistency{Kind: &pb.Consistency_Level{Level: name}}
			testcluster.Test(t, func(t *testing.T) {
				c := newCluster(t, testcluster.Options{Nodes: 3})
				c.createBucket(&pb.Bucket{Name: "b"})
				c.Settle()
				c.Isolate(0)
				options, k, id := &pb.WriteOptions{R: level, W: level}, key("k", ""), requestID()
				send := func(node int, attempt pb.Attempt) error {
					ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
					defer cancel()
					_, err := c.KV(node).Delete(ctx, &pb.DeleteRequest{Bucket: "b", Key: k, RequestId: id, Attempt: attempt, Options: options})
					return err
				}
				var first sync.WaitGroup
				first.Go(func() {
					if err := send(0, pb.Attempt_ATTEMPT_FIRST); errorInfoOf(err).GetMetadata()["unproven"] == "" {
						t.Errorf("the first attempt returned %v, want a refusal for lack of a proof", err)
					}
				})
				time.Sleep(100 * time.Millisecond)
				must(t, send(1, pb.Attempt_ATTEMPT_RETRY))
				_, err := c.KV(0).Put(t.Context(), &pb.PutRequest{Bucket: "b", Key: k, Value: []byte("later"), Options: options})
				must(t, err)
				first.Wait()
				c.Heal()
				c.Settle()
				if o := (&overlapCase{writeAttempt: writeAttempt{bucket: "b", key: k}, c: c}); !o.hasLaterValue() {
					t.Errorf("the later put is lost: %q", o.contents())
				}
			})
		})
	}
}

// A late attempt that has no retry replaces all values, even those that were requested after it. In a partition, it
// needs a new promise for that.
func TestLateFirstAttemptReplacesEarlierValues(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newSplitCluster(t)
		for _, isSplit := range []bool{true, false} {
			c.forEachOverwrite(func(o *overlapCase) {
				time.Sleep(10 * time.Millisecond)
				if o.putLater(0); isSplit {
					o.id, o.readLevel = requestID(), levelOne // node 0 reaches only one owner
				}
				time.Sleep(2 * time.Second)
				err := o.sendAt(0, pb.Attempt_ATTEMPT_FIRST)
				if isSplit {
					o.wantUnproven(err)
					err = o.promiseAt(0, pb.Attempt_ATTEMPT_FIRST)
				}
				if err != nil || o.hasLaterValue() {
					t.Errorf("%s, split %t: %v, and the item has %q", o.key.GetPartitionKey(), isSplit, err, o.contents())
				}
			})
			c.Heal()
			c.Settle()
		}
	})
}

// All nodes are healthy, so a late batch stays a batch. Its quorum misses the retry, which only a slow owner has.
func TestLateBatchSparesLaterPut(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Options{Nodes: 3})
		c.createBucket(&pb.Bucket{Name: "b", W: levelOne})
		c.Settle()
		var cases []*overlapCase
		for i := range 8 { // some reads ask the slow owner
			o := &overlapCase{c: c, writeAttempt: writeAttempt{bucket: "b", key: key(numberedName("k", i), ""), id: requestID()}}
			o.send = sendBatchSet
			cases = append(cases, o)
		}
		time.Sleep(2 * time.Second)
		c.SetLinkDelay(0, 1, 200*time.Millisecond)
		c.SetLinkDelay(0, 2, 200*time.Millisecond)
		for _, o := range cases {
			must(t, o.sendAt(0, pb.Attempt_ATTEMPT_RETRY))
			o.putLater(1)
			must(t, o.sendAt(1, pb.Attempt_ATTEMPT_FIRST))
		}
		c.Settle()
		for _, o := range cases {
			if !o.hasLaterValue() {
				t.Errorf("%s: the later put is lost: %q", o.key.GetPartitionKey(), o.contents())
			}
		}
	})
}
