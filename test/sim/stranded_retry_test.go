package sim

import (
	"context"
	"crypto/rand"
	"testing"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/testcluster/bubble"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/long"
)

// TestDeletedItemStaysDeletedAfterRetry checks that an acknowledged write, once overwritten and deleted, does not
// come back with a node that stored its first attempt. All requests use strict quorums. The item gets one
// write per second, so it is not hot. A retry that does not say so is recognized by its age.
func TestDeletedItemStaysDeletedAfterRetry(t *testing.T) {
	long.Test(t)
	for name, tc := range map[string]strandedRetry{
		"crash, declared":       {crash: true, attempt: pb.Attempt_ATTEMPT_RETRY},
		"crash, undeclared":     {crash: true},
		"partition, declared":   {attempt: pb.Attempt_ATTEMPT_RETRY},
		"partition, undeclared": {},
	} {
		t.Run(name, func(t *testing.T) { bubble.Test(t, tc.run) })
	}
}

type strandedRetry struct {
	crash   bool
	attempt pb.Attempt // of the retry
}

func (tc strandedRetry) run(t *testing.T) {
	r := newScriptedClusterOfSize(t, 3, 0, nil, func(c *cluster) {
		for _, m := range c.members {
			m.cfg.RepairInterval = 10 * time.Minute
		}
	})
	key, strict := &pb.ItemKey{PartitionKey: []byte("session")}, &pb.WriteOptions{Mode: quorumMode(true)}
	newPut := func(value string, context []byte) *pb.PutRequest {
		id, err := causal.NewRequestID(time.Now().UnixMilli(), rand.Reader)
		r.must(err)
		return &pb.PutRequest{Bucket: "default", Key: key, Value: []byte(value), Context: context, RequestId: id[:], Options: strict}
	}
	isolate := func(cut bool) {
		r.setPartitioned(0, 1, cut)
		r.setPartitioned(0, 2, cut)
	}
	time.Sleep(5 * time.Second)

	isolate(true)
	first := newPut("first", nil)
	short, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond) // the Go client's first timeout
	defer cancel()
	if _, err := r.c.kv(0).Put(short, first); err == nil {
		t.Fatal("the isolated node acknowledged the first attempt")
	}
	if tc.crash {
		r.c.crash(0, 0)
	}
	first.Attempt = tc.attempt
	last, err := r.c.kv(1).Put(t.Context(), first)
	r.must(err)
	for range maxRetainedRequestIDs + 2 {
		time.Sleep(time.Second)
		last, err = r.c.kv(1).Put(t.Context(), newPut("later", last.GetContext()))
		r.must(err)
	}
	_, err = r.c.kv(1).Delete(t.Context(), &pb.DeleteRequest{Bucket: "default", Key: key, Options: strict})
	r.must(err)

	if isolate(false); tc.crash {
		r.must(r.c.start(0))
	}
	r.must(r.c.awaitReady(startTimeout, r.activeNodes()))
	time.Sleep(10 * time.Second) // wait for hinted handoff
	got, err := r.c.kv(1).Get(t.Context(), &pb.GetRequest{
		Bucket: "default", Key: key, Options: &pb.ReadOptions{R: replicaCountLevel(3), Mode: quorumMode(true)},
	})
	r.must(err)
	for _, v := range got.GetVersions() {
		if !v.GetTombstone() {
			t.Errorf("the deleted item has the value %q", v.GetValue())
		}
	}
}
