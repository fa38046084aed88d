package antientropy

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"testing"
	"testing/synctest"

	"github.com/cockroachdb/pebble/v2/vfs"

	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
	"github.com/starling-db/starling/test/long"
)

func wideKey(i int) storage.Key { return itemKey(bucketA, "wide", fmt.Sprintf("%08d", i)) }

// newWidePair returns equal replicas that hold n items under one partition key, all in SSTables.
func newWidePair(t *testing.T, n, maxChunkItems int) *replicaPair {
	p := newReplicaPair(t)
	merges := make([]storage.MergeRequest, n)
	for i := range merges {
		merges[i] = storage.MergeRequest{Key: wideKey(i), State: p.newState("value")}
	}
	for i := range p.stores {
		o := storage.Options{Dir: "/wide", FS: vfs.NewMem(), CacheBytes: 16 << 20, MemTableBytes: 2 << 20,
			MaxChunkItems: maxChunkItems}
		s, err := storage.Open(o)
		p.must(err)
		p.must(s.Merge(t.Context(), merges)...)
		p.must(s.Close())
		s, err = storage.Open(o)
		p.must(err)
		t.Cleanup(func() { p.must(s.Close()) })
		p.stores[i] = s
	}
	p.opts.Store = p.stores[0]
	synctest.Wait() // for compactions
	return p
}

func (p *replicaPair) must(errs ...error) {
	p.t.Helper()
	if err := errors.Join(errs...); err != nil {
		p.t.Fatal(err)
	}
}

// measuredSync runs a session, and also returns the bytes that both stores read.
func (p *replicaPair) measuredSync() (*pb.CompareResponse, int64) {
	bytesRead := func() (n int64) {
		synctest.Wait()
		for _, s := range p.stores {
			n += int64(s.Metrics().BytesRead)
		}
		return n
	}
	before := bytesRead()
	report := p.sync()
	return report, bytesRead() - before
}

// hookedPeer calls a function between each request and the delivery of its reply.
type hookedPeer struct {
	Peer
	hook func(*pb.PeerRequest, *pb.PeerReply)
}

func (h hookedPeer) Call(ctx context.Context, id ring.NodeID, epoch uint64, req *pb.PeerRequest) (*pb.PeerReply, error) {
	reply, err := h.Peer.Call(ctx, id, epoch, req)
	h.hook(req, reply)
	return reply, err
}

// With ten times the items, a second repair of 10 differences costs at most twice as much.
func TestRepairCostFollowsDifferences(t *testing.T) {
	long.Test(t)
	synctest.Test(t, func(t *testing.T) {
		var costs [2]map[string]int64
		for i, n := range []int{15_000, 150_000} {
			p := newWidePair(t, n, 0)
			for repair := range 2 {
				for d := range 10 {
					p.put(wideKey(d*n/10+repair*n/20), p.newState("new"), d%2)
				}
				report, bytesRead := p.measuredSync()
				if report.Fetched != 10 || report.Pushed != 5 {
					t.Errorf("%+v", report)
				}
				costs[i] = map[string]int64{
					"bytes read": bytesRead, "items compared": int64(report.Items),
					"bytes sent": p.overheadBytes, "requests": int64(p.messageCount),
				}
				t.Logf("%d items, repair %d: %v", n, repair+1, costs[i])
			}
			p.requireEqual()
		}
		for name, small := range costs[0] {
			if large := costs[1][name]; small == 0 || large > 2*small {
				t.Errorf("%s: %d, and %d with ten times the items", name, small, large)
			}
		}
	})
}

// Dry runs and repairs find every difference in a divided leaf, also if the replicas choose
// different chunk bounds.
func TestRangesFindAllDifferences(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newWidePair(t, 600, 4)
		rng := rand.New(rand.NewPCG(1, 2))
		for round := range 15 {
			changed := rng.Perm(650)[:1+rng.IntN(30)]
			for _, i := range changed {
				if side := rng.IntN(2); i < 600 && rng.IntN(2) == 0 {
					p.must(p.stores[side].FaultInjector().InjectLoss(t.Context(), wideKey(i), false))
				} else {
					p.put(wideKey(i), p.newState("new"), side)
				}
			}
			report, err := New(p.opts).Sync(t.Context(), responderID, Scope{DryRun: true})
			if err != nil || int(report.Unlike) != len(changed) || int(report.Items) > 4*len(changed) {
				t.Fatalf("round %d, %d differences: %+v, %v", round, len(changed), report, err)
			}
			p.sync()
			p.requireEqual()
		}
	})
}

// keyBesideWideKey returns a key of bucketB with the same leaf number as wideKey.
func keyBesideWideKey() storage.Key {
	leaf := storage.LeafOf(wideKey(0).Token)
	for i := 0; ; i++ {
		if k := itemKey(bucketB, fmt.Sprint(i), ""); storage.LeafOf(k.Token) == leaf {
			return k
		}
	}
}

func TestDividedLeaf(t *testing.T) {
	const items = 1000
	for name, test := range map[string]func(*testing.T, *replicaPair){
		"a difference in another bucket reads none of its items": func(t *testing.T, p *replicaPair) {
			p.put(keyBesideWideKey(), p.newState("v"), 1)
			if report := p.sync(); report.Fetched != 1 || report.Items != 0 {
				t.Errorf("%+v", report)
			}
		},
		"a bucket that only the responder knows is unresolved": func(t *testing.T, p *replicaPair) {
			p.put(keyBesideWideKey(), p.newState("v"), 1)
			p.opts.Planner = &replicaPair{plan: p.plan.ForBucket(bucketA)}
			if report := p.sync(); len(report.Doubtful) != 1 {
				t.Errorf("%+v", report)
			}
		},
		"release 0.3 receives no ranges": func(t *testing.T, p *replicaPair) {
			p.opts.Peer = hookedPeer{p, func(req *pb.PeerRequest, reply *pb.PeerReply) {
				if roots := reply.GetCompareRoots(); roots != nil {
					roots.BucketsHash = 0
				}
				if req.GetCompareRanges() != nil {
					t.Error("sent CompareRanges")
				}
			}}
			p.put(wideKey(5), p.newState("v"), 1)
			p.sync()
			p.requireEqual()
		},
		"a damaged item is unresolved": func(t *testing.T, p *replicaPair) {
			p.must(p.stores[0].FaultInjector().InjectLoss(t.Context(), wideKey(500), false))
			p.must(p.stores[1].FaultInjector().InjectCorruption(t.Context(), wideKey(500)))
			p.put(wideKey(900), p.newState("v"), 1)
			if report := p.sync(); len(report.Doubtful) != 1 || report.Fetched != 1 {
				t.Errorf("%+v", report)
			}
		},
		"a wrong hash is corrected": func(t *testing.T, p *replicaPair) {
			for _, s := range p.stores {
				corruptLeaf(t, s, wideKey(0))
				p.sync()
				p.requireEqual()
			}
		},
		"writes in flight cause no reads": func(t *testing.T, p *replicaPair) {
			k, state := wideKey(0), p.newState("v")
			p.put(k, state, 1)
			p.opts.Peer = hookedPeer{p, func(req *pb.PeerRequest, _ *pb.PeerReply) {
				if req.GetCompareRanges() != nil {
					p.put(k, state, 0)
				}
			}}
			if report := p.sync(); report.PartitionsDiffered != 1 || report.Items != 0 {
				t.Errorf("%+v", report)
			}
		},
		"a hot item causes no recount": func(t *testing.T, p *replicaPair) {
			p.put(wideKey(0), p.newState("v"), 0)
			p.sync()
			// Any scan of the leaf would find this record.
			for _, s := range p.stores {
				p.must(s.FaultInjector().InjectCorruption(t.Context(), wideKey(500)))
			}
			peer := &hotItemPeer{replicaPair: p}
			p.opts.Peer = peer
			if report := p.sync(); report.Items > 16 || !peer.verified {
				t.Errorf("%+v, verified: %v", report, peer.verified)
			}
			for side, s := range p.stores {
				if keys := s.Quarantine().TakeCorruptKeys(); len(keys) > 0 {
					t.Errorf("replica %d scanned the leaf", side)
				}
			}
		},
		"invalid messages are rejected": func(t *testing.T, p *replicaPair) {
			for _, ranges := range [][]*pb.ComparedRange{
				{{Leaf: storage.LeafCount - 1}}, {{After: []byte("b"), Through: []byte("a")}},
				make([]*pb.ComparedRange, MaxRangesPerRequest+1),
			} {
				_, err := Responder{Plan: p.plan}.CompareRanges(t.Context(), &pb.CompareRanges{N: 3, Ranges: ranges})
				if !errors.Is(err, ErrInvalidMessage) {
					t.Errorf("%v: %v", ranges[0], err)
				}
			}
			p.opts.Peer = hookedPeer{p, func(_ *pb.PeerRequest, reply *pb.PeerReply) {
				if sums := reply.GetCompareRanges(); sums != nil {
					sums.Items = nil
				}
			}}
			p.put(wideKey(5), p.newState("v"), 1)
			if _, err := New(p.opts).Sync(t.Context(), responderID, Scope{}); !errors.Is(err, ErrInvalidMessage) {
				t.Error(err)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { test(t, newWidePair(t, items, 16)) })
		})
	}
}

// hotItemPeer writes one item around every request for hashes, so that the hashes always differ
// although the items match when they are compared.
type hotItemPeer struct {
	*replicaPair
	verified bool
}

func (h *hotItemPeer) Call(ctx context.Context, id ring.NodeID, epoch uint64, req *pb.PeerRequest) (*pb.PeerReply, error) {
	h.verified = h.verified || req.GetCompareRanges().GetVerify()
	if req.GetCompareItems() == nil {
		h.put(wideKey(0), h.newState("v"), 0, 1)
		defer h.put(wideKey(0), h.newState("v"), 0, 1)
	}
	return h.replicaPair.Call(ctx, id, epoch, req)
}
