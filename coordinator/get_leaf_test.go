package coordinator

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/protocol/leafhash"
	"github.com/starling-db/starling/ring"
)

// leafSupport is how a replica responds to a request for a leaf hash.
type leafSupport int

const (
	givesLeafHash   leafSupport = iota
	hasHotItem                  // returns its state without a hash
	givesNoLeafHash             // has damaged leaves
)

// leafOwner describes one owner of the item in a leafScenario.
type leafOwner struct {
	state    int  // index in leafTestStates
	neighbor byte // stands for the other items of the leaf
	support  leafSupport
	delay    time.Duration
	// If isFaulty is set, the owner answers only this many reads. It then refuses all messages or, with
	// isSilent, ignores them.
	goodReads          int
	isFaulty, isSilent bool
}

// leafScenario is one read of an item whose owners may differ, fail or be slow.
type leafScenario struct {
	owners      []leafOwner
	r           int
	coordinator int // position in the preference list
}

func randomLeafScenario(rng *rand.Rand, withFaults bool) leafScenario {
	n := 3 + 2*rng.IntN(2)
	s := leafScenario{owners: make([]leafOwner, n), r: 1 + rng.IntN(n), coordinator: rng.IntN(5)}
	usualState := rng.IntN(len(leafTestStates()))
	for i := range s.owners {
		o := &s.owners[i]
		o.state = usualState
		if rng.IntN(4) == 0 {
			o.state = rng.IntN(len(leafTestStates()))
		}
		o.neighbor = byte(rng.IntN(5) / 4)
		o.support = leafSupport(max(rng.IntN(6)-3, 0))
		o.delay = time.Duration(rng.IntN(10_000)) * time.Microsecond // two rounds precede any hedged read
		if !withFaults {
			continue
		}
		if rng.IntN(4) == 0 {
			o.delay *= 10
		}
		o.isFaulty, o.isSilent, o.goodReads = rng.IntN(4) == 0, rng.IntN(2) == 0, rng.IntN(2)
	}
	return s
}

// leafTestStates returns an absent item, a version, its successor, and a sibling of both.
func leafTestStates() []causal.State {
	old, _ := causal.Mint(causal.Siblings, causal.State{}, 1, causal.NewHLC(1, 0), testWrite(1, "old", causal.Past{}))
	next, _ := causal.Mint(causal.Siblings, old, 1, causal.NewHLC(2, 0), testWrite(2, "new", old.Context()))
	sibling, _ := causal.Mint(causal.Siblings, causal.State{}, 2, causal.NewHLC(3, 0), testWrite(3, "other", causal.Past{}))
	return []causal.State{{}, old, next, sibling}
}

// withoutLeafHashes returns the same scenario in a cluster that compares only digests.
func (s leafScenario) withoutLeafHashes() leafScenario {
	s.owners = slices.Clone(s.owners)
	for i := range s.owners {
		s.owners[i].support = givesNoLeafHash
	}
	return s
}

// mustSucceed reports whether enough owners work for the read and any write-back. A write-back is not
// hedged, so it may wait for a silent owner until the deadline.
func (s leafScenario) mustSucceed() bool {
	working, anySilent, allEqual := 0, false, true
	for _, o := range s.owners {
		if !o.isFaulty {
			working++
		}
		anySilent = anySilent || o.isFaulty && o.isSilent
		allEqual = allEqual && o.state == s.owners[0].state
	}
	return working >= s.r && (allEqual || !anySilent && working >= len(s.owners)-s.r+1)
}

// leafCluster is a fakeCluster whose replicas act as a leafScenario describes.
type leafCluster struct {
	fakeBatches
	noopMetrics
	scenario leafScenario
	item     causal.ItemKey
	nodes    []*fakeNode // the item's preference list
	coord    *Coordinator

	mu                  sync.Mutex
	numReads            []int // per owner, the reads that it has answered
	matches, mismatches int
}

func newLeafCluster(t *testing.T, s leafScenario) *leafCluster {
	fake := newFakeCluster(t, 5)
	c := &leafCluster{scenario: s, numReads: make([]int, len(s.owners))}
	c.item, c.nodes = fake.itemAndNodes("k", len(s.owners))
	for i, o := range s.owners {
		c.nodes[i].merge(c.item, leafTestStates()[o.state], ring.NodeID{})
		c.nodes[i].delay = o.delay
		c.failIfDue(i)
	}
	self := c.nodes[s.coordinator%len(c.nodes)]
	c.coord, c.single = self.coord, self.coord.replicas.(*fakeReplicas)
	c.single.read = self.async.wrapRead(c.read)
	c.coord.batchReplicas, c.coord.metrics = c, c
	return c
}

func (c *leafCluster) failIfDue(owner int) {
	if o, n := c.scenario.owners[owner], c.nodes[owner]; o.isFaulty && c.numReads[owner] >= o.goodReads {
		n.mu.Lock()
		defer n.mu.Unlock()
		n.down, n.unresponsive = !o.isSilent, o.isSilent
	}
}

func (c *leafCluster) read(ctx context.Context, id ring.NodeID, req ReadRequest) (ReadReply, error) {
	i := slices.IndexFunc(c.nodes, func(n *fakeNode) bool { return n.id == id })
	if err := c.nodes[i].simulateDelivery(ctx); err != nil {
		return ReadReply{}, err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.numReads[i]++
	c.failIfDue(i)
	o, state := c.scenario.owners[i], c.nodes[i].state(req.Item)
	hash := leafhash.Hash(state.Digest())
	hash[0] += 1 + o.neighbor
	givesHash := req.WantsLeafHash && o.support != givesNoLeafHash
	switch {
	case req.DigestOnly && givesHash:
		return ReadReply{IsLeafHashOnly: true, LeafHash: hash}, nil
	case req.DigestOnly:
		return ReadReply{Digest: state.Digest()}, nil
	case givesHash && o.support != hasHotItem && len(state.Versions) > 0:
		return ReadReply{State: state, Digest: state.Digest(), LeafHash: hash}, nil
	}
	return ReadReply{State: state, Digest: state.Digest()}, nil
}

func asBatchReply(r ReadReply, err error) []BatchReadReply {
	return []BatchReadReply{{
		OK: err == nil, Digest: r.Digest, State: r.State, IsLeafHashOnly: r.IsLeafHashOnly, LeafHash: r.LeafHash,
	}}
}

func (c *leafCluster) ReadLocalBatch(ctx context.Context, s BatchSettings, items []causal.ItemKey) []BatchReadReply {
	if len(items) == 0 {
		return nil
	}
	return asBatchReply(c.read(ctx, c.coord.self, ReadRequest{Item: c.item, WantsLeafHash: s.WantsLeafHashes}))
}

func (c *leafCluster) ReadDigests(
	ctx context.Context, from ring.NodeID, s BatchSettings, _ []causal.ItemKey, done func([]BatchReadReply, error),
) {
	req := ReadRequest{Item: c.item, DigestOnly: true, WantsLeafHash: s.WantsLeafHashes}
	c.single.Read(ctx, from, req, func(r ReadReply, err error) { done(asBatchReply(r, err), err) })
}

func (c *leafCluster) RecordLeafHash(confirmed bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if confirmed {
		c.matches++
	} else {
		c.mismatches++
	}
}

func (c *leafCluster) get(ctx context.Context) (GetResult, error) {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	return c.coord.Get(ctx, GetRequest{Item: c.item, Group: len(c.scenario.owners), R: c.scenario.r, Strict: true})
}

// includes reports whether a has or supersedes all versions of b.
func includes(a, b causal.State) bool {
	return causal.Merge(causal.Siblings, a, b).Digest() == a.Digest()
}

// checkResult verifies the guarantees of a read that has just succeeded.
func (c *leafCluster) checkResult(result causal.State) error {
	s, reflected, holders := c.scenario, 0, 0
	for i, o := range s.owners {
		if includes(result, leafTestStates()[o.state]) {
			reflected++
		}
		if includes(c.nodes[i].state(c.item), result) {
			holders++
		}
	}
	if reflected < s.r || holders < min(s.r, len(s.owners)-s.r+1) {
		return fmt.Errorf("the result %v reflects %d owners, and %d hold it", sortedValues(result), reflected, holders)
	}
	return nil
}

// checkRepairs waits for late answers, and verifies that every working owner that answered has the result.
func (c *leafCluster) checkRepairs(result causal.State) error {
	time.Sleep(3 * lateReplyTimeout)
	c.mu.Lock()
	defer c.mu.Unlock()
	for i, o := range c.scenario.owners {
		if !o.isFaulty && c.numReads[i] > 0 && !includes(c.nodes[i].state(c.item), result) {
			return fmt.Errorf("owner %d has answered, but was not repaired", i)
		}
	}
	return nil
}

// forLeafScenarios runs check on random scenarios. check returns the cluster that used leaf hashes.
func forLeafScenarios(t *testing.T, n uint64, withFaults bool, check func(*testing.T, leafScenario) (*leafCluster, error)) {
	matches, mismatches := 0, 0
	for seed := range n {
		withFakeTime(t, func(t *testing.T) {
			s := randomLeafScenario(rand.New(rand.NewPCG(seed, 0)), withFaults)
			c, err := check(t, s)
			if err != nil {
				t.Errorf("seed %d, %+v: %v", seed, s, err)
			}
			c.coord.Close()
			matches += c.matches
			mismatches += c.mismatches
		})
	}
	if matches == 0 || mismatches == 0 {
		t.Errorf("%d leaf hashes matched and %d did not, want some of each", matches, mismatches)
	}
}

func TestLeafHashesDoNotChangeResults(t *testing.T) {
	forLeafScenarios(t, 300, false, func(t *testing.T, s leafScenario) (*leafCluster, error) {
		c := newLeafCluster(t, s)
		got, err := c.get(t.Context())
		want, wantErr := newLeafCluster(t, s.withoutLeafHashes()).get(t.Context())
		if err != nil || wantErr != nil || got.State.Digest() != want.State.Digest() {
			return c, fmt.Errorf("got %v, %v, want %v, %v", sortedValues(got.State), err, sortedValues(want.State), wantErr)
		}
		return c, nil
	})
}

func TestLeafHashesUnderFaults(t *testing.T) {
	forLeafScenarios(t, 1500, true, func(t *testing.T, s leafScenario) (*leafCluster, error) {
		c := newLeafCluster(t, s)
		got, err := c.get(t.Context())
		switch {
		case err == nil:
			return c, errors.Join(c.checkResult(got.State), c.checkRepairs(got.State))
		case s.mustSucceed():
			return c, err
		}
		return c, nil
	})
}

func TestLeafHashesDuringClose(t *testing.T) {
	forLeafScenarios(t, 300, true, func(t *testing.T, s leafScenario) (*leafCluster, error) {
		c, closeAt := newLeafCluster(t, s), time.Now().Add(s.owners[1].delay+time.Nanosecond)
		time.AfterFunc(time.Until(closeAt), c.coord.Close)
		got, err := c.get(t.Context())
		if late := time.Since(closeAt); late > 0 {
			return c, fmt.Errorf("the read outlived its coordinator by %v", late)
		}
		if err == nil {
			return c, c.checkResult(got.State)
		}
		return c, nil
	})
}

func TestLeafHashesDoNotChangeBatchResults(t *testing.T) {
	getBatch := func(t *testing.T, c *leafCluster) GetBatchResult {
		return c.coord.GetBatch(t.Context(), GetBatchRequest{
			Bucket: c.item.Bucket, Group: len(c.scenario.owners), R: c.scenario.r, Items: []causal.ItemKey{c.item},
		})[0]
	}
	forLeafScenarios(t, 500, true, func(t *testing.T, s leafScenario) (*leafCluster, error) {
		c := newLeafCluster(t, s)
		got, want := getBatch(t, c), getBatch(t, newLeafCluster(t, s.withoutLeafHashes()))
		failsInSecondRound := slices.ContainsFunc(s.owners, func(o leafOwner) bool { return o.isFaulty && o.goodReads > 0 })
		if !got.OK && failsInSecondRound {
			return c, nil
		}
		if got.OK != want.OK || got.State.Digest() != want.State.Digest() {
			return c, fmt.Errorf("got %v, %v, want %v, %v", sortedValues(got.State), got.OK, sortedValues(want.State), want.OK)
		}
		return c, nil
	})
}
