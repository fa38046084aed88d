package coordinator

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/ring"
)

// scriptLookups returns a coordinator and a write of an item whose three owners and two fallbacks answer as knows says. A
// node has the write (H), lacks it (-), cannot tell (?), lacks it while streaming (s), fails (x), is frozen (z) or lacks it
// and is slow (l). The order in which the nodes are asked is appended to asked.
func scriptLookups(t *testing.T, knows string, isReset bool, asked *[]int) (*Coordinator, *PutRequest) {
	c := newFakeCluster(t, 5)
	item, nodes := c.itemAndNodes("k", 3)
	req := &PutRequest{Item: item, Group: 3, N: 3, W: 2}
	tally := func(sequence uint64) *causal.CounterWrite {
		return &causal.CounterWrite{Tally: causal.Tally{Writer: causal.RequestID{}.WithMillis(5000), Sequence: sequence}}
	}
	if isReset {
		req.Write.Counter = tally(2)
	}
	nodes[0].coord.replicas.(*fakeReplicas).read = func(_ context.Context, id ring.NodeID, read ReadRequest, done func(ReadReply, error)) {
		at := slices.Index(nodes, c.nodes[id])
		*asked = append(*asked, at)
		stored, reply := tally(1), ReadReply{Lookup: causal.LookupUnseen} // an earlier tally of the reset's writer
		switch knows[at] {
		case 'x':
			done(ReadReply{}, errDown)
			return
		case 'z':
			return
		case 'l':
			prompt := done
			done = func(reply ReadReply, err error) { time.AfterFunc(2*maxFallbackWait, func() { prompt(reply, err) }) }
		case 'H':
			stored, reply.Lookup = tally(2), causal.LookupApplied
		case '?':
			reply.Lookup = causal.LookupInconclusive
		case 's':
			reply.StillStreaming = true
		}
		if !isReset && (!read.Lookup.SkipMark || read.Lookup.Attempt == causal.DeclaredRetry) {
			t.Errorf("the lookup %+v needs room for a mark", read.Lookup)
		}
		if v, _, err := causal.WriteCounter(causal.State{}, 1, causal.NewHLC(1000, 0), causal.Write{Counter: stored}, 0); err != nil {
			t.Error(err)
		} else if !read.DigestOnly {
			reply.State = causal.State{Versions: []causal.Version{v}, Floor: 2, PurgeLevel: 1}
		}
		done(reply, nil)
	}
	return nodes[0].coord, req
}

func TestProve(t *testing.T) {
	const proven, found, refused = "proven", "found", "refused"
	for _, tc := range []struct {
		nodes   string
		w       int
		strict  bool
		promise causal.Promise
		isFresh bool
		want    string
		took    time.Duration
	}{
		{nodes: "-----", w: 1, want: proven},
		{nodes: "--x--", w: 1, want: refused},
		{nodes: "----x", w: 1, want: refused},
		{nodes: "--x--", w: 2, want: proven},
		{nodes: "-xx--", w: 2, want: refused},
		{nodes: "-??--", w: 2, want: refused},
		{nodes: "-ss--", w: 2, want: refused},
		{nodes: "--x?-", w: 2, want: refused},
		{nodes: "---HH", w: 2, want: found},
		{nodes: "Hxx--", w: 2, want: found},
		{nodes: "-xx--", w: 3, want: proven},
		// One frozen node does not delay a lookup for long.
		{nodes: "--z--", w: 2, want: proven},
		{nodes: "---z-", w: 2, want: proven, took: maxFallbackWait},
		{nodes: "--x-l", w: 2, want: proven, took: 3 * maxFallbackWait},
		{nodes: "-zz--", w: 2, want: refused, took: time.Second},
		// Fallbacks cannot have acknowledged these writes.
		{nodes: "--xxx", w: 2, strict: true, want: proven},
		{nodes: "--xxx", w: ring.LocalQuorum, want: proven},
		// The success of a fresh undeclared write is on a majority of the owners, whatever its W.
		{nodes: "--xxx", w: 2, promise: causal.Undeclared, isFresh: true, want: proven},
		{nodes: "-xx--", w: 3, promise: causal.Undeclared, isFresh: true, want: refused},
		{nodes: "--xxx", w: 2, promise: causal.Undeclared, want: refused},
		{nodes: "--xxx", w: 2, isFresh: true, want: refused},
		{nodes: "-----", w: 2, promise: causal.OnlyPromised, want: refused},
	} {
		for _, isReset := range []bool{false, true} {
			if isReset && strings.Contains(tc.nodes, "?") {
				continue // a counter forgets no tally
			}
			synctest.Test(t, func(t *testing.T) {
				var asked []int
				c, req := scriptLookups(t, tc.nodes, isReset, &asked)
				req.W, req.Strict, req.Write.Proof.Promise = tc.w, tc.strict, tc.promise
				if tc.isFresh {
					req.Write.Proof.ExpiresMillis = time.Now().UnixMilli()
				}
				ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
				defer cancel()
				start, got := time.Now(), proven
				switch state, err := c.Prove(ctx, req); {
				case errors.Is(err, ErrUnproven):
					got = refused
				case err != nil:
					t.Fatal(err)
				case state != nil:
					// A merge would take the versions below a fallback's watermarks that the state lacks for deleted ones.
					if got = found; state.IsEmpty() || state.Floor != 0 || state.PurgeLevel != 0 {
						t.Errorf("%+v: found the state %+v", tc, state)
					}
				}
				if took := time.Since(start); got != tc.want || took != tc.took {
					t.Errorf("%+v, reset %t: %s after %v", tc, isReset, got, took)
				}
				if first := slices.Index(asked, 0); got != found && first >= 0 && asked[len(asked)-1] > 2 {
					t.Errorf("%+v: a fallback was asked after an owner: %v", tc, asked)
				}
			})
		}
	}
}

// A coordinator that must give its own copy a new timestamp finds that copy, and must not take it for a success.
func TestProofOfNewTimestampIgnoresOwnCopy(t *testing.T) {
	for nodes, want := range map[string]error{"H----": nil, "HH---": ErrUnproven} {
		synctest.Test(t, func(t *testing.T) {
			c, req := scriptLookups(t, nodes, false, new([]int))
			err := c.proveTimestamp(t.Context(), req, 7, true)
			if !errors.Is(err, want) || err == nil && (req.Write.Proof.Timestamp != 7 || req.lookup != causal.LookupNone) {
				t.Errorf("%s: got %v with %+v, want %v", nodes, err, req.Write.Proof, want)
			}
		})
	}
}

func TestMajorityHas(t *testing.T) {
	for nodes, want := range map[string]bool{"HHz--": true, "H-xHH": false, "Hzz--": false} {
		synctest.Test(t, func(t *testing.T) {
			c, req := scriptLookups(t, nodes, false, new([]int))
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			if got := c.MajorityHas(ctx, req); got != want {
				t.Errorf("%s: got %t, want %t", nodes, got, want)
			}
		})
	}
}
