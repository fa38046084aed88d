package auth

import (
	"context"
	"errors"
	"log/slog"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/causal"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

// syncCluster is a set of nodes that sync their permissions over a network that can be partitioned
// into two halves.
type syncCluster struct {
	nodes       []*Manager
	syncers     []*Syncer
	mu          sync.Mutex
	partitioned bool
}

func (f *syncCluster) canReach(i, j int) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return !f.partitioned || i%2 == j%2
}

func (f *syncCluster) setPartitioned(partitioned bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.partitioned = partitioned
}

// syncClusterPeers is one node's connection to the rest of a syncCluster.
type syncClusterPeers struct {
	f    *syncCluster
	self int
}

func (p syncClusterPeers) Alive(id ring.NodeID) bool { return p.f.canReach(p.self, int(id[0])-1) }

func (p syncClusterPeers) FetchAccessList(_ context.Context, from ring.NodeID) ([]byte, error) {
	time.Sleep(20 * time.Millisecond) // simulated latency
	if !p.Alive(from) {
		return nil, errors.New("cut off")
	}
	return p.f.nodes[from[0]-1].EncodedDocument(), nil
}

// pingAll simulates the pings that node i sends to all others, every two seconds and after a change.
func (f *syncCluster) pingAll(i int) {
	for j := range f.nodes {
		if i != j && f.canReach(i, j) {
			f.syncers[j].ObserveFingerprint(ring.NodeID{byte(i + 1)}, f.nodes[i].Fingerprint())
			f.syncers[i].ObserveFingerprint(ring.NodeID{byte(j + 1)}, f.nodes[j].Fingerprint())
		}
	}
}

// TestRevocationsSpread revokes a permission on one of 60 nodes. The revocation must reach all
// connected nodes within two seconds, and the others after the partition heals.
// A concurrent grant on the other side must not undo it.
func TestRevocationsSpread(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const nodes = 60
		f := &syncCluster{}
		ctx, cancel := context.WithCancel(t.Context())
		var running sync.WaitGroup
		defer running.Wait()
		defer cancel()
		var clock causal.HLC
		shared := &testClock{now: &clock}
		for i := range nodes {
			m := newManager(t, byte(i+1), &clock, nil)
			m.opts.Clock = shared
			m.opts.OnChange = func() { running.Go(func() { f.pingAll(i) }) }
			f.nodes = append(f.nodes, m)
			f.syncers = append(f.syncers, NewSyncer(SyncerOptions{
				Manager: m, Log: slog.New(slog.DiscardHandler), Rand: rand.New(rand.NewPCG(uint64(i), 1)),
				Peers: syncClusterPeers{f, i},
			}))
		}
		for i := range nodes {
			running.Go(func() { f.syncers[i].Run(ctx) })
			running.Go(func() {
				for ctx.Err() == nil {
					f.pingAll(i)
					time.Sleep(2 * time.Second)
				}
			})
		}
		grant := &pb.Grant{To: "app", Right: pb.Right_RIGHT_VIEW}
		allowed := func() (n int) {
			for _, m := range f.nodes {
				if m.Permissions().Allows("app", Requirement{Permission: pb.Right_RIGHT_VIEW}) {
					n++
				}
			}
			return n
		}
		within := func(what string, want int) {
			t.Helper()
			time.Sleep(2 * time.Second)
			if got := allowed(); got != want {
				t.Errorf("%s: %d nodes allow it after two seconds, want %d", what, got, want)
			}
		}
		f.nodes[7].mustGrantOrRevoke(t, false, grant)
		within("granted", nodes)
		f.nodes[3].mustGrantOrRevoke(t, true, grant)
		within("revoked", 0)
		f.nodes[4].mustGrantOrRevoke(t, false, grant)
		within("granted again", nodes)
		f.setPartitioned(true)
		f.nodes[3].mustGrantOrRevoke(t, true, grant)
		within("revoked on one side", nodes/2)
		f.nodes[4].mustGrantOrRevoke(t, false, grant)
		f.setPartitioned(false)
		time.Sleep(5 * time.Second) // wait for the next ping, and for retries of failed pulls
		within("partition healed", 0)
	})
}
