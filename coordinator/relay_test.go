package coordinator

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/protocol/register"
	"github.com/starling-db/starling/ring"
)

// fakeRelay records how a write from "eu" reaches each owner in "us".
type fakeRelay struct {
	*fakeDatacenters
	mu              sync.Mutex
	relaysByOwner   map[ring.NodeID][]ring.NodeID // per receiver, the relay of each send (zero if direct)
	numRelayTargets int                           // total number of owners that relays should forward to
}

func newFakeRelay(t *testing.T) *fakeRelay {
	r := &fakeRelay{fakeDatacenters: newFakeDatacenters(t), relaysByOwner: make(map[ring.NodeID][]ring.NodeID)}
	coord := r.eu[0].coord
	send := coord.replicas.(*fakeReplicas).write
	coord.replicas.(*fakeReplicas).write = func(ctx context.Context, to ring.NodeID, req WriteRequest, done func(error)) {
		r.mu.Lock()
		r.relaysByOwner[to] = append(r.relaysByOwner[to], req.RelayVia)
		r.numRelayTargets += req.NumRelayTargets
		r.mu.Unlock()
		send(ctx, to, req, done)
	}
	coord.cluster.(*fakeClusterView).latency = func(id ring.NodeID) time.Duration { // us[1] is the fastest
		return time.Duration(10+(slices.Index(r.us, r.nodes[id])+2)%3) * time.Millisecond
	}
	return r
}

func (r *fakeRelay) sizedPutRequest(size, level int) PutRequest {
	req := r.putRequest(1, level)
	req.Write.Value = []byte(strings.Repeat("v", size))
	return req
}

func TestRelaySendsStateOnce(t *testing.T) {
	for name, size := range map[string]int{"large": 5000, "small": 10} {
		t.Run(name, func(t *testing.T) {
			withFakeTime(t, func(t *testing.T) {
				r := newFakeRelay(t)
				res := mustPut(t, r.eu[0], r.sizedPutRequest(size, 6))
				relay, want := r.us[1].id, 0
				for _, n := range r.us {
					wantRelay := ring.NodeID{}
					if size > minRelayBytes && n.id != relay {
						wantRelay = relay
						want++
					}
					if !slices.Equal(r.relaysByOwner[n.id], []ring.NodeID{wantRelay}) {
						t.Errorf("%v received the write via %v, want %v", n.id, r.relaysByOwner[n.id], wantRelay)
					}
				}
				relayed := 0
				for _, m := range res.Trace.Messages {
					if m.Action == "relay" {
						relayed++
					}
				}
				if r.numRelayTargets != want || relayed != want || res.Received != 6 {
					t.Errorf("%d of %d relayed, %d in the trace; %+v", r.numRelayTargets, want, relayed, res.Count)
				}
			})
		})
	}
}

// TestRelayFailure checks that the state is sent directly: immediately if the relay fails, and
// after half the write timeout if it does not respond.
func TestRelayFailure(t *testing.T) {
	for name, wantDelay := range map[string]time.Duration{
		"down": 0, "silent": 50*time.Millisecond + 10*time.Millisecond,
	} {
		t.Run(name, func(t *testing.T) {
			withFakeTime(t, func(t *testing.T) {
				r := newFakeRelay(t)
				r.us[1].down, r.us[1].unresponsive = name == "down", name == "silent"
				start := time.Now()
				mustPut(t, r.eu[0], r.sizedPutRequest(5000, ring.EachQuorum))
				if took := time.Since(start); took != wantDelay {
					t.Errorf("acknowledged after %v, want %v", took, wantDelay)
				}
				for _, n := range []*fakeNode{r.us[0], r.us[2]} {
					if via := r.relaysByOwner[n.id]; len(via) != 2 || via[0] != r.us[1].id || !via[1].IsZero() {
						t.Errorf("%v received the write via %v", n.id, via)
					}
				}
				synctest.Wait()
				r.eu[0].coord.Close()
				synctest.Wait()
				if hintedOwners := r.eu[0].hintTargets(r.item); !slices.Equal(hintedOwners, []ring.NodeID{r.us[1].id}) {
					t.Errorf("hints for %v, want the relay's alone", hintedOwners)
				}
			})
		})
	}
}

// A burst that delays a relay causes no direct copies, but a relay that stays silent does.
func TestRelayBurst(t *testing.T) {
	const timeout = 200 * time.Millisecond
	state, _ := causal.Mint(causal.Siblings, causal.State{}, 1, 1, causal.Write{Value: make([]byte, 4096)})
	for delay, want := range map[time.Duration]int64{3 * timeout: 0, 6 * timeout: 100} {
		synctest.Test(t, func(t *testing.T) {
			var direct atomic.Int64
			write := func(_ context.Context, _ ring.NodeID, req WriteRequest, done func(error)) {
				if req.RelayVia.IsZero() {
					direct.Add(1)
				}
				time.AfterFunc(delay, func() { done(nil) })
			}
			c := &Coordinator{replicas: &fakeReplicas{write: write}}
			for range 100 {
				c.relayWrite(t.Context(), ring.NodeID{1}, WriteRequest{State: state, RelayVia: ring.NodeID{2}}, timeout, func(error) {})
			}
			time.Sleep(time.Minute)
			if direct.Load() != want || c.relayBacklog.Load() != 0 {
				t.Errorf("delay %v: %d direct copies, want %d; backlog %d", delay, direct.Load(), want, c.relayBacklog.Load())
			}
		})
	}
}

// An owner has definitely not stored a proposal only if it has rejected the relayed copy too.
func TestRelayedProposalIsRejectedOnlyIfBothCopiesAre(t *testing.T) {
	var full error = &CannotAcceptProposalError{Err: errors.New("disk full")}
	for relayErr, want := range map[error]error{
		full: full, context.DeadlineExceeded: errRelayedProposalUnanswered, nil: errRelayedProposalUnanswered,
	} {
		synctest.Test(t, func(t *testing.T) {
			type reply = register.Reply[causal.State]
			vote := func(_ context.Context, _ ring.NodeID, req *VoteRequest, done func(reply, error)) {
				if req.RelayVia.IsZero() {
					done(reply{}, full)
				} else if relayErr != nil { // otherwise the relay is silent
					done(reply{}, relayErr)
				}
			}
			c, got := &Coordinator{replicas: &fakeReplicas{vote: vote}}, make(chan error, 1)
			c.relayProposal(t.Context(), ring.NodeID{1}, ring.NodeID{2}, &VoteRequest{}, time.Second,
				func(_ reply, err error) { got <- err })
			if err := <-got; !errors.Is(err, want) {
				t.Errorf("the relay returned %v: got %v, want %v", relayErr, err, want)
			}
		})
	}
}
