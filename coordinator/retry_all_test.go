package coordinator

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/ring"
)

// everywhereCases lists what an item's three owners and two fallbacks know of a write, and what follows from it. A
// node has the write (H), lacks it (-), cannot tell (?) or fails (x).
var everywhereCases = []struct {
	nodes  string
	w      int
	strict bool
	want   causal.Lookup
}{
	{"-----", 1, false, causal.LookupUnseen},
	{"--x--", 1, false, causal.LookupInconclusive},
	{"----x", 1, false, causal.LookupInconclusive},
	{"--x--", 2, false, causal.LookupUnseen},
	{"H----", 2, false, causal.LookupUnseen},
	{"-xx--", 2, false, causal.LookupInconclusive},
	{"-??--", 2, false, causal.LookupInconclusive},
	{"--x?-", 2, false, causal.LookupInconclusive},
	{"---HH", 2, false, causal.LookupInconclusive},
	{"H--H-", 2, false, causal.LookupInconclusive},
	{"HH---", 2, false, causal.LookupApplied},
	{"-xx--", 3, false, causal.LookupUnseen},
	// Fallbacks cannot have acknowledged these writes.
	{"--xxx", 2, true, causal.LookupUnseen},
	{"--xxx", ring.LocalQuorum, false, causal.LookupUnseen},
}

// forEachEverywhereCase runs ask in each case, with nodes that answer reads as replyOf says.
func forEachEverywhereCase(
	t *testing.T, replyOf func(knows byte, read ReadRequest) ReadReply,
	ask func(ctx context.Context, c *Coordinator, req *PutRequest, nodes string, want causal.Lookup),
) {
	for _, tc := range everywhereCases {
		synctest.Test(t, func(t *testing.T) {
			c := newFakeCluster(t, 5)
			item, nodes := c.itemAndNodes("k", 3)
			coord := nodes[0].coord
			coord.replicas.(*fakeReplicas).read = func(_ context.Context, id ring.NodeID, read ReadRequest, done func(ReadReply, error)) {
				if knows := tc.nodes[slices.Index(nodes, c.nodes[id])]; knows == 'x' {
					done(ReadReply{}, errDown)
				} else {
					done(replyOf(knows, read), nil)
				}
			}
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			ask(ctx, coord, &PutRequest{Item: item, Group: 3, N: 3, W: tc.w, Strict: tc.strict}, tc.nodes, tc.want)
		})
	}
}

func TestLookUpEverywhere(t *testing.T) {
	replyOf := func(knows byte, read ReadRequest) ReadReply {
		if read.Lookup.Attempt == causal.DeclaredRetry { // as if the item had no room for another mark
			return ReadReply{Lookup: causal.LookupTooManyMarks}
		}
		answers := map[byte]causal.Lookup{'H': causal.LookupApplied, '-': causal.LookupUnseen, '?': causal.LookupInconclusive}
		return ReadReply{Lookup: answers[knows]}
	}
	forEachEverywhereCase(t, replyOf, func(ctx context.Context, c *Coordinator, req *PutRequest, nodes string, want causal.Lookup) {
		if got := c.LookUpEverywhere(ctx, req); got != want {
			t.Errorf("%s at W = %d, strict %t: got %v, want %v", nodes, req.W, req.Strict, got, want)
		}
	})
}

func TestFindResetEverywhere(t *testing.T) {
	tally := func(sequence uint64) *causal.CounterWrite {
		return &causal.CounterWrite{Tally: causal.Tally{Writer: causal.RequestID{}.WithMillis(5000), Sequence: sequence}}
	}
	replyOf := func(knows byte, _ ReadRequest) ReadReply {
		w := causal.Write{Counter: tally(1)} // an earlier tally of the reset's writer
		if knows == 'H' {
			w.Counter = tally(2)
		}
		v, _, err := causal.WriteCounter(causal.State{}, 1, causal.NewHLC(1000, 0), w, 0)
		if err != nil {
			t.Error(err)
		}
		return ReadReply{State: causal.State{Versions: []causal.Version{v}, Floor: 2, PurgeLevel: 1}, StillStreaming: knows == '?'}
	}
	forEachEverywhereCase(t, replyOf, func(ctx context.Context, c *Coordinator, req *PutRequest, nodes string, want causal.Lookup) {
		req.Write.Counter = tally(2)
		found, isRuledOut := c.FindResetEverywhere(ctx, req)
		if isRuledOut != (want == causal.LookupUnseen) || found.IsEmpty() == slices.Contains([]byte(nodes), 'H') {
			t.Errorf("%s at W = %d, strict %t: found %+v, ruled out %t", nodes, req.W, req.Strict, found, isRuledOut)
		}
		// A merge would take the versions below these watermarks that the state lacks for deleted ones.
		if found.Floor != 0 || found.PurgeLevel != 0 {
			t.Errorf("%s: the state has a replica's watermarks: %+v", nodes, found)
		}
	})
}

// A sloppy first attempt may ask fallbacks about its request ID only until its client may have retried it.
func TestTimedOutAttemptNeedsAQuorumOfOwners(t *testing.T) {
	for timeout, want := range map[time.Duration]error{0: nil, time.Second: nil, -time.Millisecond: ErrAttemptTimedOut} {
		testSharing(t, func(t *testing.T, c *sharingCluster) {
			c.stopOtherOwners()
			req := PutRequest{Item: c.item, Group: 3, N: 3, W: 2, Policy: causal.LastWriteWins}
			if timeout != 0 {
				req.Write.TimeoutMillis = time.Now().Add(timeout).UnixMilli()
			}
			if _, _, err := c.coord.lookUp(t.Context(), &req); !errors.Is(err, want) {
				t.Errorf("with a timeout in %v: got %v, want %v", timeout, err, want)
			}
		})
	}
}
