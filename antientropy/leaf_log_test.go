package antientropy

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/peerpb"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

func wideKey(i int) storage.Key { return itemKey(bucketA, "wide", fmt.Sprintf("%08d", i)) }

// newWidePair returns equal replicas that received n items under one partition key five minutes ago.
func newWidePair(t *testing.T, n, maxChunkItems int) *replicaPair {
	return newLoadedPair(t, maxChunkItems, func(p *replicaPair, s *storage.Store) {
		merges := make([]storage.MergeRequest, n)
		for i := range merges {
			merges[i] = storage.MergeRequest{Key: wideKey(i), State: p.newState("value")}
		}
		for batch := range slices.Chunk(merges, 1000) {
			p.must(s.Merge(t.Context(), batch)...)
		}
	})
}

// newLoadedPair returns two copies of a store that load filled five minutes ago. All items are in SSTables.
func newLoadedPair(t *testing.T, maxChunkItems int, load func(*replicaPair, *storage.Store)) *replicaPair {
	disk := vfs.NewCrashableMem()
	o := storage.Options{Dir: "/wide", FS: disk, CacheBytes: 16 << 20, MemTableBytes: 2 << 20, MaxChunkItems: maxChunkItems}
	p := newReplicaPair(t)
	loaded, err := storage.Open(o)
	p.must(err)
	load(p, loaded)
	p.must(loaded.Close())
	time.Sleep(5 * time.Minute)
	for i := range p.stores {
		o.FS = disk.CrashClone(vfs.CrashCloneCfg{})
		s, err := storage.Open(o)
		p.must(err)
		t.Cleanup(func() { p.must(s.Close()) })
		p.stores[i] = s
	}
	p.opts.Store = p.stores[0]
	synctest.Wait() // for compactions
	return p
}

// putUnlogged writes an item to one replica as range streaming does.
func (p *replicaPair) putUnlogged(k storage.Key, s causal.State, side int) {
	p.must(p.stores[side].Merge(p.t.Context(), []storage.MergeRequest{{Key: k, State: s, Background: true}})...)
}

// syncWithFallbacks runs a session for one differing large leaf, and checks whether its log explained it.
func (p *replicaPair) syncWithFallbacks(want uint64) *pb.CompareResponse {
	p.t.Helper()
	r := New(p.opts)
	report, err := r.Sync(p.t.Context(), responderID, Scope{})
	p.must(err)
	if got := r.Stats(); got.LogFallbacks != want || got.LogProofs != 1-want {
		p.t.Errorf("got %d fallbacks and %d proofs, want %d and %d", got.LogFallbacks, got.LogProofs, want, 1-want)
	}
	return report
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
	hook func(*peerpb.PeerRequest, *peerpb.PeerReply)
}

func (h hookedPeer) Call(ctx context.Context, id ring.NodeID, epoch uint64, req *peerpb.PeerRequest) (*peerpb.PeerReply, error) {
	reply, err := h.Peer.Call(ctx, id, epoch, req)
	h.hook(req, reply)
	return reply, err
}

// Dry runs and repairs find every difference in a large leaf, whatever its logs lack.
func TestLogsFindAllDifferences(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newWidePair(t, 600, 4)
		rng := rand.New(rand.NewPCG(1, 2))
		for round := range 15 {
			changed, hasGaps := rng.Perm(650)[:1+rng.IntN(30)], false
			for _, i := range changed {
				switch side := rng.IntN(2); {
				case rng.IntN(30) == 0:
					p.putUnlogged(wideKey(i), p.newState("new"), side)
					hasGaps = true
				case i < 600 && rng.IntN(2) == 0:
					p.must(p.stores[side].FaultInjector().InjectLoss(t.Context(), wideKey(i), false))
				default:
					p.put(wideKey(i), p.newState("new"), side)
				}
				time.Sleep(time.Duration(rng.IntN(1000)) * time.Millisecond)
			}
			report, err := New(p.opts).Sync(t.Context(), responderID, Scope{DryRun: true})
			if p.must(err); int(report.Unlike) != len(changed) {
				t.Fatalf("round %d: found %d of %d differences", round, report.Unlike, len(changed))
			}
			if !hasGaps && int(report.Items) > len(changed) {
				t.Errorf("round %d: compared %d items for %d differences", round, report.Items, len(changed))
			}
			p.sync()
			p.requireEqual()
			time.Sleep(time.Minute)
		}
	})
}

// Long keys make the search and the exchange of items take several requests each.
func TestLogSearchIsPaged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		key := func(i int) storage.Key { return itemKey(bucketA, "wide", fmt.Sprintf("%01000d", i)) }
		p := newLoadedPair(t, 0, func(p *replicaPair, s *storage.Store) {
			for i := range 1500 {
				p.must(s.Merge(t.Context(), []storage.MergeRequest{{Key: key(i), State: p.newState("v")}})...)
			}
		})
		for i := range 400 {
			p.put(key(i*5), p.newState(string(make([]byte, 10_000))), i%2)
		}
		pages := 0
		p.opts.Peer = hookedPeer{p, func(req *peerpb.PeerRequest, _ *peerpb.PeerReply) {
			pages += min(len(req.GetCompareRanges().GetLog().GetBins()), 1)
		}}
		if p.syncWithFallbacks(0); pages != 2 {
			t.Errorf("the search had %d pages, want 2", pages)
		}
		p.requireEqual()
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

func TestLargeLeaf(t *testing.T) {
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
		"a responder with other buckets receives no ranges": func(t *testing.T, p *replicaPair) {
			p.opts.Peer = hookedPeer{p, func(req *peerpb.PeerRequest, reply *peerpb.PeerReply) {
				if roots := reply.GetCompareRoots(); roots != nil {
					roots.LeafLogBucketsHash++
				}
				if req.GetCompareRanges() != nil {
					t.Error("sent CompareRanges")
				}
			}}
			p.put(wideKey(5), p.newState("v"), 1)
			p.sync()
			p.requireEqual()
		},
		"a logged difference does not hide an unlogged one": func(t *testing.T, p *replicaPair) {
			p.put(wideKey(5), p.newState("v"), 1)
			p.putUnlogged(wideKey(6), p.newState("v"), 1)
			p.syncWithFallbacks(1)
			p.requireEqual()
		},
		"a write that only one replica has logged needs no fallback": func(t *testing.T, p *replicaPair) {
			state := p.newState("v")
			p.put(wideKey(6), state, 0)
			p.putUnlogged(wideKey(6), state, 1)
			p.put(wideKey(5), p.newState("v"), 1)
			p.syncWithFallbacks(0)
			p.requireEqual()
		},
		"a trim between two requests hides no difference": func(t *testing.T, p *replicaPair) {
			p.put(wideKey(5), p.newState("v"), 1)
			p.opts.Peer = hookedPeer{p, func(req *peerpb.PeerRequest, _ *peerpb.PeerReply) {
				if req.GetCompareRanges().GetLog() != nil {
					ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
					defer cancel()
					passed := storage.Watermarks{Group: 5, LowWatermark: p.hlc}
					p.must(p.stores[1].WatermarkStore().Set(ctx, partitionBits, []storage.Watermarks{passed}))
					p.stores[1].Disk().RunLeafLogTrimmer(ctx)
				}
			}}
			p.syncWithFallbacks(1)
			p.requireEqual()
		},
		"a log that is larger than the leaf is abandoned": func(t *testing.T, p *replicaPair) {
			for i := range 2 * items {
				p.put(wideKey(i%items), p.newState("v"), 1)
			}
			p.syncWithFallbacks(1)
			p.requireEqual()
		},
		"an item that both replicas have quarantined is unresolved": func(t *testing.T, p *replicaPair) {
			for _, s := range p.stores {
				p.must(s.FaultInjector().InjectCorruption(t.Context(), wideKey(500)))
				_, err := s.Quarantine().AddCorruptRecord(t.Context(), storage.AppendKey(nil, wideKey(500)))
				p.must(err)
			}
			p.put(wideKey(5), p.newState("v"), 1)
			if report := p.syncWithFallbacks(1); len(report.Doubtful) != 1 {
				t.Errorf("%+v", report)
			}
		},
		"invalid messages about logs are rejected": func(t *testing.T, p *replicaPair) {
			for _, log := range []*peerpb.CompareLeafLog{
				{MaxBytes: maxLogBytesPerRequest + 1}, {Bins: []uint32{numLogBins}}, {Bins: []uint32{2, 1}},
				{Changes: make([]byte, 16)}, {Keys: [][]byte{{1}}, Changes: make([]byte, 16)},
			} {
				req := &peerpb.CompareRanges{N: 3, Ranges: []*peerpb.ComparedRange{{}}, Log: log}
				if _, err := (Responder{Plan: p.plan}).CompareRanges(t.Context(), req); !errors.Is(err, ErrInvalidMessage) {
					t.Errorf("request %v: %v", log, err)
				}
			}
			p.put(wideKey(5), p.newState("v"), 1)
			for i, mutate := range []func(*peerpb.CompareRangesReply){
				func(r *peerpb.CompareRangesReply) { r.Log = nil },
				func(r *peerpb.CompareRangesReply) { r.Log.BinSums = nil },
				func(r *peerpb.CompareRangesReply) { r.Log.DifferingKeys = slices.Repeat(r.Log.DifferingKeys, 2) },
			} {
				p.opts.Peer = hookedPeer{p, func(_ *peerpb.PeerRequest, reply *peerpb.PeerReply) {
					if r := reply.GetCompareRanges(); r.GetLog() != nil {
						mutate(r)
					}
				}}
				if _, err := New(p.opts).Sync(t.Context(), responderID, Scope{}); !errors.Is(err, ErrInvalidMessage) {
					t.Errorf("reply %d: %v", i, err)
				}
			}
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
			p.opts.Peer = hookedPeer{p, func(req *peerpb.PeerRequest, _ *peerpb.PeerReply) {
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
			if report := p.sync(); report.Items > 1 || peer.verified {
				t.Errorf("%+v, verified: %v", report, peer.verified)
			}
			for side, s := range p.stores {
				if keys := s.Quarantine().TakeCorruptKeys(); len(keys) > 0 {
					t.Errorf("replica %d scanned the leaf", side)
				}
			}
		},
		"invalid messages are rejected": func(t *testing.T, p *replicaPair) {
			for _, ranges := range [][]*peerpb.ComparedRange{
				{{Leaf: storage.LeafCount - 1}},
				make([]*peerpb.ComparedRange, MaxRangesPerRequest+1),
			} {
				_, err := Responder{Plan: p.plan}.CompareRanges(t.Context(),
					&peerpb.CompareRanges{N: 3, Ranges: ranges})
				if !errors.Is(err, ErrInvalidMessage) {
					t.Errorf("%v: %v", ranges[0], err)
				}
			}
			p.opts.Peer = hookedPeer{p, func(_ *peerpb.PeerRequest, reply *peerpb.PeerReply) {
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

func (h *hotItemPeer) Call(ctx context.Context, id ring.NodeID, epoch uint64, req *peerpb.PeerRequest) (*peerpb.PeerReply, error) {
	h.verified = h.verified || req.GetCompareRanges().GetVerify()
	if req.GetCompareItems() == nil {
		h.put(wideKey(0), h.newState("v"), 0, 1)
		defer h.put(wideKey(0), h.newState("v"), 0, 1)
	}
	return h.replicaPair.Call(ctx, id, epoch, req)
}
