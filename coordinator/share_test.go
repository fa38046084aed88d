package coordinator

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/protocol/sessiontoken"
	"github.com/starling-db/starling/ring"
)

// sharingCluster has an item whose first owner coordinates all requests. Every message takes 5 ms, so requests
// that arrive right after the first one wait for it, and share the next operation if they may.
type sharingCluster struct {
	*fakeCluster
	coord    *Coordinator
	item     causal.ItemKey
	replicas []*fakeNode // the item's three owners, and then its two fallbacks

	created []CreateVersionRequest // guarded by mu
}

func testSharing(t *testing.T, test func(*testing.T, *sharingCluster)) {
	synctest.Test(t, func(t *testing.T) {
		c := &sharingCluster{fakeCluster: newFakeCluster(t, 5)}
		c.item, c.replicas = c.itemAndNodes("hot", 3)
		c.coord = c.replicas[0].coord
		c.coord.admission = tracingAdmission{}
		c.coord.localReplica.(*fakeReplicas).createVersion = c.createVersion
		c.setDelay(5 * time.Millisecond)
		test(t, c)
	})
}

func (c *sharingCluster) setDelay(d time.Duration) {
	for _, n := range c.replicas {
		n.mu.Lock()
		n.delay = d
		n.mu.Unlock()
	}
}

func (c *sharingCluster) createVersion(ctx context.Context, req CreateVersionRequest) (CreatedVersion, error) {
	c.mu.Lock()
	c.created = append(c.created, req)
	c.mu.Unlock()
	return c.replicas[0].createLocalVersion(ctx, req)
}

// writeOf returns the local write that includes the increment with the given ID.
func (c *sharingCluster) writeOf(id causal.RequestID) (found CreateVersionRequest) {
	hasID := func(w causal.Write) bool { return w.RequestID == id }
	for _, req := range c.created {
		if hasID(req.Write) || slices.ContainsFunc(req.Write.Counter.Others, hasID) {
			found = req
		}
	}
	return found
}

// tracingAdmission wants the trace of each request whose context has it as a key.
type tracingAdmission struct{ noopAdmission }

func (a tracingAdmission) WantsExplain(ctx context.Context, _ time.Duration) bool {
	return ctx.Value(a) != nil
}

// overlap starts n calls 10 µs apart, each with a timeout of a second, and waits for them.
func (c *sharingCluster) overlap(n int, call func(ctx context.Context, i int)) {
	var calls sync.WaitGroup
	for i := range n {
		calls.Go(func() {
			ctx, cancel := context.WithTimeout(c.t.Context(), time.Second)
			defer cancel()
			call(ctx, i)
		})
		time.Sleep(10 * time.Microsecond)
	}
	calls.Wait()
}

func (c *sharingCluster) newIncrement(i int) PutRequest {
	w := testWrite(byte(i+1), "", causal.Past{})
	w.Counter = new(causal.CounterWrite)
	return PutRequest{Item: c.item, Group: 3, N: 3, W: 2, Write: w}
}

func (c *sharingCluster) newRead() GetRequest {
	return GetRequest{Item: c.item, Group: 3, R: 2, Policy: causal.Siblings, Accepts: AnyStaleResult}
}

func (c *sharingCluster) stopOtherOwners() {
	for _, n := range c.replicas[1:3] {
		n.down = true
		c.setHealth(n.id, Down)
	}
}

// storeValue gives all replicas a version of the item.
func (c *sharingCluster) storeValue() {
	state, _ := causal.Mint(causal.Siblings, causal.State{}, 9, causal.NewHLC(1, 0), testWrite(1, "v", causal.Past{}))
	for _, n := range c.replicas {
		n.merge(c.item, state, ring.NodeID{})
	}
}

// An increment gets what it would get alone, although it arrives while a group of other increments forms. Two of
// the three owners are down, so only a sloppy write can succeed.
func TestIncrementSharesOnlyAnEquivalentWrite(t *testing.T) {
	type outcome struct {
		item                                  string
		group, required                       int
		failed, sync, reset, traced, recorded bool
	}
	for name, vary := range map[string]func(*sharingCluster, *PutRequest){
		"sort key": func(_ *sharingCluster, r *PutRequest) { r.Item.Sort = []byte("other") },
		"group":    func(_ *sharingCluster, r *PutRequest) { r.Group = 4 },
		"W":        func(_ *sharingCluster, r *PutRequest) { r.W = 3 },
		"strict":   func(_ *sharingCluster, r *PutRequest) { r.Strict = true },
		"sync":     func(_ *sharingCluster, r *PutRequest) { r.Sync = true },
		"reset":    func(_ *sharingCluster, r *PutRequest) { r.Write.Counter.Reset = true },
		"explain":  func(_ *sharingCluster, r *PutRequest) { r.Explain = true },
		"session":  func(_ *sharingCluster, r *PutRequest) { r.SessionToken = new(sessiontoken.Token) },
		"unreachable nodes": func(c *sharingCluster, r *PutRequest) {
			r.UnreachableNodes = []ring.NodeID{c.replicas[3].id, c.replicas[4].id}
		},
	} {
		send := func(numOthers int) (got outcome) {
			testSharing(t, func(t *testing.T, c *sharingCluster) {
				c.stopOtherOwners()
				c.overlap(numOthers+1, func(ctx context.Context, i int) {
					req := c.newIncrement(i)
					if i < numOthers {
						_, _ = c.coord.Put(ctx, req)
						return
					}
					vary(c, &req)
					result, err := c.coord.Put(ctx, req)
					got.failed, got.required, got.traced = err != nil, result.Required, result.Trace != nil
					got.recorded = req.SessionToken != nil && req.SessionToken.MaxObservedHLC() > 0
				})
				w := c.writeOf(c.newIncrement(numOthers).Write.RequestID)
				got.item, got.group, got.sync = queueKey(w.Item), w.Group, w.Sync
				got.reset = w.Write.Counter != nil && w.Write.Counter.Reset
				if numOthers > 0 && len(c.writeOf(c.newIncrement(1).Write.RequestID).Write.Counter.Others) == 0 {
					t.Errorf("%s: the other increments shared no write", name)
				}
			})
			return got
		}
		if got, want := send(3), send(0); got != want {
			t.Errorf("%s: got %+v beside other increments, but %+v alone", name, got, want)
		}
	}
}

func TestSharedWriteHoldsALimitedNumberOfIncrements(t *testing.T) {
	testSharing(t, func(t *testing.T, c *sharingCluster) {
		c.overlap(causal.MaxSharedIncrements+4, func(ctx context.Context, i int) {
			if _, err := c.coord.Put(ctx, c.newIncrement(i)); err != nil {
				t.Errorf("increment %d: %v", i, err)
			}
		})
		var sizes []int
		for _, req := range c.created {
			sizes = append(sizes, 1+len(req.Write.Counter.Others))
		}
		if want := []int{1, causal.MaxSharedIncrements, 3}; !slices.Equal(sizes, want) {
			t.Errorf("the writes hold %v increments, want %v", sizes, want)
		}
	})
}

// The owners' health at the start of a shared write counts, not that from when its first member was routed.
func TestSharedWriteIsPlannedAfterItsWait(t *testing.T) {
	testSharing(t, func(t *testing.T, c *sharingCluster) {
		c.setHealth(c.replicas[1].id, Down)
		outdated := c.coord.itemPlacement(c.item, 3, nil)
		c.setHealth(c.replicas[1].id, Up)
		c.overlap(3, func(ctx context.Context, i int) {
			req := c.newIncrement(i)
			if i > 0 {
				req.cachedPlacement = outdated
			}
			if result, err := c.coord.Put(ctx, req); err != nil {
				t.Errorf("increment %d returned %+v, %v", i, result, err)
			}
		})
		time.Sleep(time.Second)
		if n := len(c.replicas[1].state(c.item).Versions); n != 2 {
			t.Errorf("the owner that has recovered received %d of 2 writes", n)
		}
	})
}

// A request that has little time, or whose trace is wanted, does not wait for the stalled write before it.
func TestUrgentIncrementDoesNotWait(t *testing.T) {
	for name, prepare := range map[string]func(context.Context) (context.Context, context.CancelFunc){
		"short deadline": func(ctx context.Context) (context.Context, context.CancelFunc) {
			return context.WithTimeout(ctx, minShareTime-1)
		},
		"traced": func(ctx context.Context) (context.Context, context.CancelFunc) {
			return context.WithCancel(context.WithValue(ctx, tracingAdmission{}, true))
		},
	} {
		testSharing(t, func(t *testing.T, c *sharingCluster) {
			c.setDelay(500 * time.Millisecond)
			c.overlap(2, func(ctx context.Context, i int) {
				if i == 0 {
					_, _ = c.coord.Put(ctx, c.newIncrement(i))
					return
				}
				c.setDelay(time.Millisecond)
				ctx, cancel := prepare(ctx)
				defer cancel()
				start := time.Now()
				if _, err := c.coord.Put(ctx, c.newIncrement(i)); err != nil || time.Since(start) > time.Millisecond {
					t.Errorf("%s: the increment returned %v after %v, want success after 1ms", name, err, time.Since(start))
				}
			})
		})
	}
}

// The read before a write finds what it would find alone, although it arrives while a group of other reads forms.
// Two of the three owners are down, so only a sloppy read that accepts a stale result can succeed.
func TestReadSharesOnlyAnEquivalentRead(t *testing.T) {
	type outcome struct {
		numVersions, required int
		failed, traced        bool
	}
	for name, vary := range map[string]func(*GetRequest) *sessiontoken.Token{
		"sort key": func(r *GetRequest) *sessiontoken.Token { r.Item.Sort = []byte("other"); return nil },
		"group":    func(r *GetRequest) *sessiontoken.Token { r.Group = 4; return nil },
		"R":        func(r *GetRequest) *sessiontoken.Token { r.R = 3; return nil },
		"strict":   func(r *GetRequest) *sessiontoken.Token { r.Strict = true; return nil },
		"sync":     func(r *GetRequest) *sessiontoken.Token { r.Sync = true; return nil },
		"accepts":  func(r *GetRequest) *sessiontoken.Token { r.Accepts = NoStaleResult; return nil },
		"explain":  func(r *GetRequest) *sessiontoken.Token { r.Explain = true; return nil },
		"policy":   func(r *GetRequest) *sessiontoken.Token { r.Policy = causal.LastWriteWins; return nil },
		"session":  func(*GetRequest) *sessiontoken.Token { return new(sessiontoken.Token) },
	} {
		send := func(numOthers int) (got outcome) {
			testSharing(t, func(t *testing.T, c *sharingCluster) {
				c.storeValue()
				c.stopOtherOwners()
				shared := new(sharedOperations)
				c.coord.metrics = shared
				c.overlap(numOthers+1, func(ctx context.Context, i int) {
					req := c.newRead()
					if i < numOthers {
						_, _ = c.coord.PreReadWithToken(ctx, req, nil)
						return
					}
					token := vary(&req)
					result, err := c.coord.PreReadWithToken(ctx, req, token)
					got.numVersions, got.required = len(result.State.Versions), result.Required
					got.failed, got.traced = err != nil, result.Trace != nil
				})
				if n := shared.count.Load(); numOthers > 0 && n != 1 {
					t.Errorf("%s: %d calls used another's read, want only the third call", name, n)
				}
			})
			return got
		}
		if got, want := send(3), send(0); got != want {
			t.Errorf("%s: got %+v beside other reads, but %+v alone", name, got, want)
		}
	}
}

type sharedOperations struct {
	noopMetrics
	count atomic.Int32
}

func (m *sharedOperations) RecordSharedOperation(string) { m.count.Add(1) }

// A read that is in flight may have missed a write that has been acknowledged since, so no later request may join it.
func TestSharedReadBeginsAfterAllOfItsMembers(t *testing.T) {
	testSharing(t, func(t *testing.T, c *sharingCluster) {
		replicas := c.coord.replicas.(*fakeReplicas)
		replicas.read = c.replicas[0].async.wrapRead(func(ctx context.Context, id ring.NodeID, req ReadRequest) (ReadReply, error) {
			state := c.nodes[id].state(req.Item)
			return ReadReply{State: state, Digest: state.Digest()}, simulateLatency(ctx, 5*time.Millisecond)
		})
		c.overlap(2, func(ctx context.Context, numWrites int) {
			if numWrites > 0 {
				c.storeValue()
			}
			if got, err := c.coord.PreReadWithToken(ctx, c.newRead(), nil); err != nil || len(got.State.Versions) != numWrites {
				t.Errorf("a read after %d writes returned %+v, %v", numWrites, got.State, err)
			}
		})
	})
}

// A shared read runs with the context of its first member, whose end must not fail the others.
func TestFailureOfASharedReadIsNotShared(t *testing.T) {
	testSharing(t, func(t *testing.T, c *sharingCluster) {
		c.storeValue()
		c.setDelay(200 * time.Millisecond)
		c.overlap(3, func(ctx context.Context, i int) {
			if i == 1 {
				var cancel context.CancelFunc
				ctx, cancel = context.WithTimeout(ctx, 100*time.Millisecond)
				defer cancel()
			}
			got, err := c.coord.PreReadWithToken(ctx, c.newRead(), nil)
			if (err != nil) != (i == 1) || err == nil && len(got.State.Versions) != 1 {
				t.Errorf("read %d returned %+v, %v", i, got.State, err)
			}
		})
	})
}

// The first member of a group starts its write, but neither its deadline nor its departure ends that write.
func TestSharedWriteOutlastsItsFirstMember(t *testing.T) {
	testSharing(t, func(t *testing.T, c *sharingCluster) {
		c.setDelay(200 * time.Millisecond)
		c.overlap(3, func(ctx context.Context, i int) {
			if i == 1 {
				var cancel context.CancelFunc
				ctx, cancel = context.WithTimeout(ctx, 100*time.Millisecond)
				defer cancel()
			}
			if _, err := c.coord.Put(ctx, c.newIncrement(i)); (err != nil) != (i == 1) {
				t.Errorf("increment %d returned %v", i, err)
			}
		})
	})
}
