package integration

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
	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node/config"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
	"github.com/starling-db/starling/test/long"
)

// Each partition key has as many items as a Merkle leaf of a bucket with 2.6 million.
const numMovedPartitionKeys, itemsPerPartitionKey = 1000, 40

// moveVariant describes the circumstances of a topology change.
type moveVariant struct {
	change    pb.RingChange_Kind
	differing bool // each of 0.1% of the items has a write that only one owner has
	writes    bool // clients write during the change
	backups   bool // backups are on, and there are hints
	indexed   bool // the bucket has an index, so a drop must read the items
	purging   bool // repair runs, and has set the watermarks
	restart   bool // the joining node crashes while it streams
}

// A topology change reads at most 2.5 records for each item that it moves, summed over all nodes.
func TestRecordsReadPerItemMoved(t *testing.T) {
	long.Test(t)
	const join, leave, replace = pb.RingChange_KIND_ADD, pb.RingChange_KIND_LEAVE, pb.RingChange_KIND_REPLACE
	for name, v := range map[string]moveVariant{
		"join":                        {change: join},
		"join under writes":           {change: join, differing: true, writes: true},
		"join with backups and hints": {change: join, differing: true, writes: true, backups: true, purging: true},
		"join with an index":          {change: join, indexed: true},
		"resumed join":                {change: join, differing: true, writes: true, restart: true},
		"leave under writes":          {change: leave, differing: true, writes: true, purging: true},
		"leave without a watermark":   {change: leave, differing: true},
		"replacement under writes":    {change: replace, differing: true, writes: true},
	} {
		t.Run(name, func(t *testing.T) {
			testcluster.Test(t, func(t *testing.T) {
				m := newMoveMeter(t, v)
				records, moved := m.run()
				perItem := float64(records) / float64(moved)
				t.Logf("%.2f records read for each of %d items moved", perItem, moved)
				if perItem < 0.9 || perItem > 2.5 {
					t.Errorf("want 0.9 to 2.5 records per item")
				}
				m.checkItems()
			})
		})
	}
}

// moveMeter counts the records that one topology change reads.
type moveMeter struct {
	*cluster
	variant moveVariant
	bucket  uint64
	items   []storage.MergeRequest
	// soleWrites holds the writes that only one owner had before the change, except a replaced one.
	soleWrites []storage.MergeRequest
}

// changedNode joins, leaves or is replaced.
const changedNode = 3

func newMoveMeter(t *testing.T, v moveVariant) *moveMeter {
	o := testcluster.Options{Nodes: 4}
	if v.change == pb.RingChange_KIND_ADD {
		o.Nodes, o.SpareNodes = 3, 1
	}
	archive := func(int, *config.Config) {}
	if v.backups {
		archive = newArchiveConfigurer(t)
	}
	o.Configure = func(i int, cfg *config.Config) {
		archive(i, cfg)
		// Streaming must outlast the commit and the start of the handovers, as it does with more data.
		cfg.TransferRate, cfg.ScrubRate = 512<<10, 0
		cfg.RepairInterval, cfg.RequestTimeout = 0, 2*time.Second
		if v.purging {
			cfg.RepairInterval = 5 * time.Second
		}
	}
	m := &moveMeter{cluster: newCluster(t, o), variant: v}
	m.bucket = m.lookUpBucket(0, "default").GetId()
	if v.backups {
		m.setArchiving(true)
	}
	if v.indexed {
		_, err := pb.NewIndexesClient(m.Conn(0)).CreateIndex(t.Context(), &pb.CreateIndexRequest{
			Bucket: "default", Index: "n",
			Fields: []*pb.IndexField{{Pointer: "/n", Type: pb.IndexFieldType_INDEX_FIELD_TYPE_NUMBER}},
		})
		must(t, err)
		time.Sleep(5 * time.Second) // the index build ends
	}
	m.load()
	return m
}

// newWrite returns a write of an item that no version has seen.
func (m *moveMeter) newWrite(k storage.Key, n int) storage.MergeRequest {
	now, err := hooks(m.Node(0)).NextHLC()
	must(m.t, err)
	state, _ := causal.Mint(causal.Siblings, causal.State{}, causal.Actor(now), now,
		causal.Write{Value: fmt.Appendf(nil, `{"n":%d}`, n)})
	return storage.MergeRequest{Key: k, State: state, Group: 3, Background: true}
}

func (m *moveMeter) ownersOf(k storage.Key) (owners []int) {
	e, running := m.Node(0).Epoch(), m.runningNodes()
	for _, id := range e.Owners(e.PartitionOf(ring.Token(k.Token)), 3) {
		owners = append(owners, running[slices.IndexFunc(running, func(i int) bool { return m.ID(i) == id })])
	}
	return owners
}

func (m *moveMeter) load() {
	for p := range numMovedPartitionKeys {
		partition := []byte(numberedName("p", p))
		k := storage.Key{Bucket: m.bucket, Token: uint64(ring.TokenOf(m.bucket, partition)), Partition: partition}
		for s := range itemsPerPartitionKey {
			k.Sort = []byte(numberedName("s", s))
			m.items = append(m.items, m.newWrite(k, s))
		}
	}
	for items := range slices.Chunk(m.items, itemsPerPartitionKey) {
		for _, owner := range m.ownersOf(items[0].Key) {
			must(m.t, errors.Join(m.Node(owner).Store().Merge(m.t.Context(), items)...))
		}
	}
	if !m.variant.purging {
		return
	}
	loaded := hooks(m.Node(0)).LatestHLC()
	m.EventuallyWithin(5*time.Minute, "the GC thresholds have passed the items", func() bool {
		for items := range slices.Chunk(m.items, itemsPerPartitionKey) {
			k := items[0].Key
			if m.Node(m.ownersOf(k)[0]).Store().WatermarksFor(3, k.Token).GCThreshold < loaded {
				return false
			}
		}
		return true
	})
}

// diverge stores the writes and hints that the variant calls for.
func (m *moveMeter) diverge() {
	for i := 0; i < len(m.items); i += 1000 {
		k := m.items[i].Key
		owners := m.ownersOf(k)
		if !m.variant.differing || owners[i/1000%3] == changedNode && m.variant.change == pb.RingChange_KIND_REPLACE {
			continue
		}
		owner := m.Node(owners[i/1000%3])
		write := m.newWrite(k, -1)
		must(m.t, owner.Store().Merge(m.t.Context(), []storage.MergeRequest{write})[0])
		m.soleWrites = append(m.soleWrites, write)
		if m.variant.backups {
			target := storage.NodeID(m.ID(owners[(i/1000+1)%3]))
			must(m.t, owner.Store().HintStore().Add(m.t.Context(), m.items[i+1].Key, target, owner.Epoch().Number))
		}
	}
}

// startWrites overwrites five random items per second until stop is called.
func (m *moveMeter) startWrites() (stop func()) {
	ctx, cancel := context.WithCancel(m.t.Context())
	var writer sync.WaitGroup
	kv, rng := m.KV(0), rand.New(rand.NewPCG(1, 2))
	writer.Go(func() {
		for m.variant.writes && workers.Sleep(ctx, 200*time.Millisecond) {
			k := m.items[rng.IntN(len(m.items))].Key
			// A write may fail while the joining node is down.
			_, _ = kv.Put(ctx, &pb.PutRequest{Bucket: "default", Key: key(string(k.Partition), string(k.Sort)), Value: []byte("{}")})
		}
	})
	return func() { cancel(); writer.Wait() }
}

func (m *moveMeter) recordsRead(nodes ...int) (n uint64) {
	for _, i := range nodes {
		n += m.Node(i).Store().Metrics().RecordsExamined
	}
	return n
}

// run makes the change, and returns the records read and the items that got a new owner.
func (m *moveMeter) run() (records uint64, moved int) {
	change := m.ringChange(m.variant.change, changedNode)
	if change.Kind == pb.RingChange_KIND_REPLACE {
		m.diverge()
		m.Crash(changedNode)
		m.Wipe(changedNode)
		m.Eventually("the node is dead", func() bool { return m.Liveness(changedNode, 0) == pb.Liveness_LIVENESS_DEAD })
		must(m.t, m.stageRingChanges(0, change))
	}
	if change.Kind != pb.RingChange_KIND_LEAVE {
		m.Start(changedNode)
		time.Sleep(5 * time.Second) // the others see the node
	}
	if change.Kind != pb.RingChange_KIND_REPLACE {
		m.diverge() // only now, because repair would remove the differences
	}
	oldRing, before := m.Node(0).Epoch(), m.recordsRead(m.runningNodes()...)
	stopWrites := m.startWrites()
	defer stopWrites()
	epoch := m.beginRingChanges(0, change)
	if m.variant.restart {
		m.EventuallyWithin(time.Minute, "a third of the items have arrived", func() bool {
			return hooks(m.Node(changedNode)).StreamingProgress().Items > uint64(len(m.items)/4)
		})
		records += m.recordsRead(changedNode)
		m.Crash(changedNode)
		m.Start(changedNode)
	}
	m.waitRebalanced(0, epoch+1)
	m.EventuallyWithin(10*time.Minute, "all data has moved", m.isSettled)
	newRing := m.Node(0).Epoch()
	for _, item := range m.items {
		p := newRing.PartitionOf(ring.Token(item.Key.Token))
		for _, id := range newRing.Owners(p, 3) {
			if !slices.Contains(oldRing.Owners(p, 3), id) {
				moved++
			}
		}
	}
	return records + m.recordsRead(m.runningNodes()...) - before, moved
}

// isSettled reports whether the owners have finished streaming, and the other nodes have dropped their
// data. It reads no records.
func (m *moveMeter) isSettled() bool {
	for _, i := range m.runningNodes() {
		n := m.Node(i)
		if p := hooks(n).StreamingProgress(); p.CompletedRanges < p.PlannedRanges {
			return false
		}
		for items := range slices.Chunk(m.items, itemsPerPartitionKey) {
			token := items[0].Key.Token
			leaf := storage.LeafOf(token)
			owns := slices.Contains(n.Epoch().Owners(n.Epoch().PartitionOf(ring.Token(token)), 3), m.ID(i))
			if n.Store().MerkleTrees().HasItems([]uint64{m.bucket}, leaf, leaf) != owns {
				return false
			}
		}
	}
	return true
}

// checkItems checks that each owner has each item, and that no write with a single copy was lost.
func (m *moveMeter) checkItems() {
	holders := func(write storage.MergeRequest) (n int) {
		for _, owner := range m.ownersOf(write.Key) {
			state, err := m.Node(owner).Store().Get(m.t.Context(), write.Key)
			must(m.t, err)
			if state.Has(write.State.Versions[0].Dot) {
				n++
			}
		}
		return n
	}
	for i := 0; i < len(m.items); i += 13 {
		if n := holders(m.items[i]); n != 3 {
			m.t.Fatalf("%d owners have item %d", n, i)
		}
	}
	for i, write := range m.soleWrites {
		if holders(write) == 0 {
			m.t.Errorf("no owner has write %d", i)
		}
	}
}
