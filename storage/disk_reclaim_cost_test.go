package storage

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/starling-db/starling/causal"
)

// rewriteFS counts the bytes written to tables and blob files.
type rewriteFS struct {
	vfs.FS
	written      atomic.Int64
	onCompaction atomic.Pointer[func()] // runs whenever a compaction creates a file
}

type rewriteFile struct {
	vfs.File
	written *atomic.Int64
}

func (fs *rewriteFS) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	if f := fs.onCompaction.Load(); f != nil && c == compactionWriteCategory {
		(*f)()
	}
	f, err := fs.FS.Create(name, c)
	if err == nil && (strings.HasSuffix(name, ".sst") || strings.HasSuffix(name, blobSuffix)) {
		f = rewriteFile{f, &fs.written}
	}
	return f, err
}

func (f rewriteFile) Write(p []byte) (int, error) {
	f.written.Add(int64(len(p)))
	return f.File.Write(p)
}

// dropModel is a store with many small tables in several levels. It drops one in each oneIn of its partitions.
type dropModel struct {
	*testStore
	mem               *vfs.MemFS
	fs                *rewriteFS
	valueBytes, oneIn int
}

const dropModelPartitions = 64

func (m *dropModel) open(t *testing.T, mem *vfs.MemFS) {
	setFreeDiskBytes(mem, 1<<40) // the store then polls for blob garbage
	m.mem, m.fs = mem, &rewriteFS{FS: mem}
	m.testStore = openTestStore(t, m.fs, withDefaultSeparation, withDiskReserve,
		func(o *Options) { o.levelSizeShift = 9 })
	must(t, m.trees.setNeedsRecount(t.Context(), false))
}

func (m *dropModel) crash(t *testing.T) {
	must(t, m.engine.syncAll(t.Context()))
	crashed, written := m.mem.CrashClone(vfs.CrashCloneCfg{}), m.fs.written.Load()
	mustClose(t, m.testStore)
	m.open(t, crashed)
	m.fs.written.Add(written)
}

func (m *dropModel) item(r *rand.Rand, partition, valueBytes int) MergeRequest {
	value := make([]byte, valueBytes)
	for i := range value {
		value[i] = byte('#' + r.IntN('Z'-'#'))
	}
	value[0], value[valueBytes-1] = '"', '"'
	state, _ := causal.Mint(causal.Siblings, causal.State{}, causal.Actor(r.Int64()), atSecond(-1),
		causal.Write{Value: value})
	leaf := partition*(LeafCount/dropModelPartitions) + r.IntN(4)
	return MergeRequest{Key: keyInLeaf(stringIndex.Bucket, leaf, fmt.Sprint(r.Uint64())), State: state}
}

func (m *dropModel) fill(t *testing.T, items int) {
	const numFlushes = 4
	m.engine.l0.suspend() // a single compaction of all flushes would fill only the last level
	r := rand.New(rand.NewPCG(1, 1))
	for range numFlushes {
		var merges []MergeRequest
		for i := range items / numFlushes {
			merges = append(merges, m.item(r, i%dropModelPartitions, m.valueBytes))
		}
		must(t, errors.Join(m.Merge(t.Context(), merges)...))
		must(t, dbOf(m.engine).Flush())
		time.Sleep(time.Second) // compactions finish
	}
}

// drop returns the share of the data files that it has dropped, in bytes, and resets fs.written.
func (m *dropModel) drop(t *testing.T) float64 {
	const leaves = LeafCount / dropModelPartitions
	before := m.dataFileBytes()
	m.fs.written.Store(0)
	for first := 0; first < LeafCount; first += m.oneIn * leaves {
		_, err := m.DropRange(t.Context(), []uint64{stringIndex.Bucket}, first, first+leaves-1, always, noThrottle)
		must(t, err)
	}
	return float64(before) / float64(m.oneIn)
}

// reclaimBesideWrites overwrites items during the compactions themselves, which take no fake time.
func (m *dropModel) reclaimBesideWrites(t *testing.T, d time.Duration, inDroppedRanges bool) {
	var keys []Key
	for p := range dropModelPartitions {
		if p%m.oneIn != 0 || inDroppedRanges {
			keys = append(keys, m.item(rand.New(rand.NewPCG(2, uint64(p))), p, 2).Key)
		}
	}
	var writes atomic.Int64
	m.fs.onCompaction.Store(new(func() {
		for range 8 {
			k := keys[int(writes.Add(1))*11%len(keys)]
			put := PutRequest{Key: k, Policy: causal.LastWriteWins, Write: m.newWrite(`"x"`)}
			if _, _, err := m.Put(t.Context(), put); err != nil {
				t.Error(err)
			}
		}
	}))
	m.reclaimFor(t, d)
	m.fs.onCompaction.Store(nil)
	synctest.Wait()
}

func TestPassCostBesideWrites(t *testing.T) {
	for name, c := range map[string]struct {
		items, valueBytes, oneIn              int
		isIndexed, crashes, returns, archives bool
	}{
		"small items":      {items: 24_000, valueBytes: 16, oneIn: 8},
		"blob values":      {items: 8000, valueBytes: 600, oneIn: 8},
		"index":            {items: 6000, valueBytes: 100, oneIn: 8, isIndexed: true},
		"crash":            {items: 6000, valueBytes: 300, oneIn: 8, crashes: true},
		"ranges come back": {items: 6000, valueBytes: 300, oneIn: 8, returns: true},
		"backup":           {items: 6000, valueBytes: 300, oneIn: 8, archives: true},
		"small drop":       {items: 8000, valueBytes: 300, oneIn: 32},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				m := &dropModel{valueBytes: c.valueBytes, oneIn: c.oneIn}
				m.open(t, vfs.NewCrashableMem())
				if c.isIndexed {
					m.addIndex(t)
				}
				m.fill(t, c.items)
				before := float64(m.dataFileBytes())
				dropped := m.drop(t)
				if c.crashes {
					m.crash(t)
				}
				if c.archives {
					must(t, m.BackupChangeLog().Start(t.Context(), m.clock.Peek()))
					for _, segment := range m.BackupChangeLog().FinishedSegments() {
						must(t, segment.Close())
					}
				}
				m.reclaimBesideWrites(t, 5*time.Minute, c.returns)
				cost, freed := float64(m.fs.written.Load())/dropped, (before-float64(m.dataFileBytes()))/dropped
				t.Logf("for each of %.0f bytes dropped, %.1f were written and %.2f freed", dropped, cost, freed)
				if cost > 12 {
					t.Error("want at most 12 written")
				}
				if freed < .6 {
					t.Error("want at least 0.6 freed")
				}
			})
		})
	}
}
