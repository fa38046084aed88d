package kv

import (
	"cmp"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/peerpb"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

func (*ringChangeNode) NodeAllowance(ring.NodeID) time.Duration { return 0 }

func TestClassifyAttempt(t *testing.T) {
	const lww, first, retry, ms = causal.LastWriteWins, pb.Attempt_ATTEMPT_FIRST, pb.Attempt_ATTEMPT_RETRY, time.Millisecond
	for name, tc := range map[string]struct {
		policy      causal.Policy
		says        pb.Attempt
		from        origin
		w           int
		age, expiry time.Duration
		want        causal.Attempt
		wantPromise causal.Promise
	}{
		"fresh":             {age: 50 * ms, wantPromise: causal.Undeclared},
		"old":               {age: 51 * ms, want: causal.SuspectedRetry, wantPromise: causal.Undeclared},
		"fresh in a batch":  {age: time.Second, from: origin{inBatch: true}, wantPromise: causal.Undeclared},
		"old without marks": {age: 51 * ms, policy: lww, wantPromise: causal.Undeclared},
		"old first attempt": {says: first, age: 11 * time.Second, wantPromise: causal.Promised},
		"retry":             {says: retry, want: causal.DeclaredRetry, wantPromise: causal.Unpromised},
		"retry with expiry": {says: retry, expiry: time.Second, want: causal.DeclaredRetry, wantPromise: causal.Promised},
		"only an expiry":    {expiry: time.Second, wantPromise: causal.Promised},
		"one owner":         {w: 1, wantPromise: causal.Promised},
		"local quorum":      {w: ring.LocalQuorum, wantPromise: causal.Promised},
		"retry at one":      {says: retry, w: 1, want: causal.DeclaredRetry, wantPromise: causal.Unpromised},
		"no ID":             {says: first, from: origin{generatedID: true}, wantPromise: causal.OwnPromise},
		"expiry without ID": {says: first, from: origin{generatedID: true}, expiry: time.Second, wantPromise: causal.OnlyPromised},
	} {
		testLateWrite(t, func(t *testing.T, c *lateWriteCluster) {
			w := newLateWrite(tc.policy, causal.FirstAttempt, tc.age)
			w.W = cmp.Or(tc.w, w.W)
			wantExpiry := time.Now().Add(500*ms - tc.age).UnixMilli()
			if tc.expiry != 0 {
				wantExpiry = time.Now().Add(tc.expiry).UnixMilli()
				w.options = &pb.WriteOptions{ExpiresMs: wantExpiry}
			}
			c.s.classifyAttempt(w, tc.says, tc.from)
			if got := w.Write.Proof; w.Write.Attempt != tc.want || got.Promise != tc.wantPromise || got.ExpiresMillis != wantExpiry {
				t.Errorf("%s: got attempt %d and %+v, want %d, promise %d until %d",
					name, w.Write.Attempt, got, tc.want, tc.wantPromise, wantExpiry)
			}
		})
	}
}

// A forward keeps the client's promise, although it becomes a retry. The node's own promise is renewed.
func TestForwardCarriesThePromise(t *testing.T) {
	const age = 3 * time.Second
	for name, tc := range map[string]struct {
		promise      causal.Promise
		numIDRetries int
		want         time.Duration // the expiry from now, or 0 for none
	}{
		"first attempt": {promise: causal.Promised, want: causal.PromiseLifetime - age},
		"undeclared":    {promise: causal.Undeclared},
		"no ID":         {promise: causal.OwnPromise, want: time.Second},
		"refused twice": {promise: causal.OwnPromise, numIDRetries: 2, want: 4 * time.Second},
	} {
		testLateWrite(t, func(t *testing.T, c *lateWriteCluster) {
			w := newLateWrite(causal.LastWriteWins, causal.FirstAttempt, age)
			w.numIDRetries = tc.numIDRetries
			w.Write.Proof = causal.Proof{Effect: causal.TimestampEffect, Promise: tc.promise, ExpiresMillis: w.Write.RequestID.DefaultExpiry()}
			f := &putForwarder{
				forwarder: forwarder{c.s}, write: w, request: &peerpb.Forward{Request: &peerpb.Forward_Delete{Delete: new(pb.DeleteRequest)}},
			}
			_ = f.Forward(t.Context(), ring.NodeID{2}, time.Second, true) // the reply is of another kind
			want := int64(0)
			if tc.want != 0 {
				want = time.Now().Add(tc.want).UnixMilli()
			}
			if got := c.forwarded.GetDelete(); got.GetAttempt() != pb.Attempt_ATTEMPT_RETRY || got.GetOptions().GetExpiresMs() != want {
				t.Errorf("%s: forwarded %v, want a retry with the expiry %d", name, got, want)
			}
		})
	}
}

// A node's writer sums the increments of one queue, and sends the sum with the settings of one of them.
func TestIncrementsWithOtherSettingsHaveTheirOwnQueue(t *testing.T) {
	for name, vary := range map[string]func(*write){
		"W":      func(w *write) { w.W = ring.All },
		"strict": func(w *write) { w.Strict = true },
		"sync":   func(w *write) { w.Sync = true },
	} {
		plain, varied := newLateWrite(causal.Counter, causal.FirstAttempt, 0), newLateWrite(causal.Counter, causal.FirstAttempt, 0)
		if vary(varied); incrementQueueKeyOf(varied) == incrementQueueKeyOf(plain) {
			t.Errorf("%s: the increments share a queue", name)
		}
	}
}

func TestCloneSharingValueKeepsEveryField(t *testing.T) {
	put := &pb.PutRequest{
		Bucket: "b", Key: new(pb.ItemKey), Value: []byte("v"), Context: []byte("c"), RequestId: []byte("id"),
		Options: &pb.WriteOptions{ExpiresMs: 1}, Ttl: new(pb.TimeToLive), Attempt: pb.Attempt_ATTEMPT_FIRST,
	}
	m := &peerpb.Forward{Request: &peerpb.Forward_Put{Put: put}, BucketId: 1, Priority: true, InBatch: true, OnlyPromised: true, Basis: 1}
	for _, message := range []protoreflect.Message{m.ProtoReflect(), put.ProtoReflect()} {
		for i, fields := 0, message.Descriptor().Fields(); i < fields.Len(); i++ {
			f := fields.Get(i)
			isForPuts := f.Name() != "node_writer" && f.Name() != "skips_stream" // those of increments and changes
			if !message.Has(f) && f.ContainingOneof() == nil && isForPuts {
				t.Errorf("the test does not cover %s", f.FullName())
			}
		}
	}
	if got := cloneSharingValue(m); !proto.Equal(got, m) || got.GetPut().GetOptions() == put.GetOptions() {
		t.Errorf("got %v, want a copy of %v", got, m)
	}
}
