package kv

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/peerpb"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

func (*ringChangeNode) SinceOutage() time.Duration { return 10 * time.Second }

func (*ringChangeNode) NodeAllowance(ring.NodeID) time.Duration { return 0 }

func TestClassifyAttempt(t *testing.T) {
	const lww, first, ms = causal.LastWriteWins, pb.Attempt_ATTEMPT_FIRST, time.Millisecond
	for name, tc := range map[string]struct {
		policy       causal.Policy
		says         pb.Attempt
		age, timeout time.Duration
		inContext    bool
		want         causal.Attempt
		wantPatience time.Duration // from now; zero for no limit
	}{
		"fresh":                   {age: 50 * ms},
		"old":                     {age: 51 * ms, want: causal.SuspectedRetry},
		"old first attempt":       {says: first, age: 11 * time.Second},
		"fresh retry":             {says: pb.Attempt_ATTEMPT_RETRY, want: causal.DeclaredRetry},
		"lww, fresh":              {policy: lww, age: 10 * ms, timeout: time.Minute, wantPatience: 40 * ms},
		"lww, ID from the future": {policy: lww, age: -400 * ms, wantPatience: 50 * ms},
		"lww, first":              {policy: lww, says: first, age: 60 * ms, timeout: 100 * ms, wantPatience: 40 * ms},
		"lww, first, abandoned":   {policy: lww, says: first, age: 300 * ms, timeout: 100 * ms, wantPatience: -200 * ms},
		"lww, long timeout":       {policy: lww, says: first, timeout: time.Minute, wantPatience: time.Second},
		"lww, before an outage":   {policy: lww, says: first, age: 11 * time.Second, want: causal.SuspectedRetry},
		"lww, in its own context": {policy: lww, inContext: true, want: causal.SuspectedRetry},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := &Service{cluster: new(ringChangeNode), clock: causal.NewClock(time.Now, time.Second, 0)}
			w := causal.Write{RequestID: causal.RequestID{}.WithMillis(time.Now().Add(-tc.age).UnixMilli())}
			if tc.inContext {
				w.Context = causal.NewPast(nil, []causal.RequestID{w.RequestID})
			}
			ctx, cancel := context.WithTimeout(t.Context(), tc.timeout)
			defer cancel()
			s.classifyAttempt(ctx, tc.policy, &w, tc.says)
			if w.Attempt != tc.want {
				t.Errorf("%s: got attempt %d, want %d", name, w.Attempt, tc.want)
			}
			var patience time.Duration
			if w.UnseenUntilMillis != 0 {
				patience = time.Until(time.UnixMilli(w.UnseenUntilMillis))
			}
			if patience != tc.wantPatience {
				t.Errorf("%s: the write needs a lookup in %v, want %v", name, patience, tc.wantPatience)
			}
			if hasTimeout := w.TimeoutMillis != 0; hasTimeout != (tc.policy == lww && tc.says == first) ||
				hasTimeout && w.Attempt == causal.FirstAttempt && w.TimeoutMillis != w.UnseenUntilMillis {
				t.Errorf("%s: the attempt times out at %d, and needs a lookup at %d", name, w.TimeoutMillis, w.UnseenUntilMillis)
			}
		})
	}
}

// The next coordinator takes a write that is forwarded again for a retry, so it no longer sees that a first attempt has
// timed out. Only a strict quorum then keeps fallbacks out of the lookup.
func TestReforwardedWriteIsStrictAfterItsTimeout(t *testing.T) {
	for timeout, want := range map[time.Duration]pb.QuorumMode{
		time.Minute: pb.QuorumMode_QUORUM_MODE_UNSPECIFIED, -time.Minute: pb.QuorumMode_QUORUM_MODE_STRICT,
	} {
		for _, request := range []*peerpb.Forward{
			{Request: &peerpb.Forward_Put{Put: &pb.PutRequest{Attempt: pb.Attempt_ATTEMPT_FIRST}}},
			{Request: &peerpb.Forward_Delete{Delete: &pb.DeleteRequest{Attempt: pb.Attempt_ATTEMPT_FIRST}}},
		} {
			testLateWrite(t, func(t *testing.T, c *lateWriteCluster) {
				w := new(write)
				w.Write.TimeoutMillis = time.Now().Add(timeout).UnixMilli()
				f := &putForwarder{forwarder: forwarder{c.s}, request: request, write: w}
				_ = f.Forward(t.Context(), ring.NodeID{2}, time.Second, true) // the reply is of another kind
				var got interface {
					GetAttempt() pb.Attempt
					GetOptions() *pb.WriteOptions
				} = c.forwarded.GetPut()
				if request.GetDelete() != nil {
					got = c.forwarded.GetDelete()
				}
				if got.GetAttempt() != pb.Attempt_ATTEMPT_RETRY || got.GetOptions().GetMode() != want {
					t.Errorf("with a timeout in %v, %v was forwarded; want a retry with %v", timeout, c.forwarded, want)
				}
			})
		}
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
