package storage

import (
	"encoding/hex"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
)

const testBlockBytes = 4 << 10

// pageCacheModel counts the disk reads of one file. It never evicts.
type pageCacheModel struct {
	prefetched                              [][2]int64
	reads, misses, prefetches, prefetchSize int64
}

func (m *pageCacheModel) prefetch(from, length int64) {
	m.prefetches++
	m.prefetchSize += length
	if last := len(m.prefetched) - 1; last >= 0 && m.prefetched[last][1] == from {
		m.prefetched[last][1] += length
		return
	}
	m.prefetched = append(m.prefetched, [2]int64{from, from + length})
}

func (m *pageCacheModel) read(offset, size int64) {
	m.reads++
	covered := offset
	for _, r := range m.prefetched {
		if r[0] <= covered && covered < r[1] {
			covered = r[1]
		}
	}
	if covered < offset+size {
		m.misses++
	}
}

// readBlocks passes reads of the given blocks through a readahead.
func readBlocks(blocks []int64) (m pageCacheModel) {
	var ra readahead
	for _, b := range blocks {
		if from, length := ra.observe(b*testBlockBytes, testBlockBytes); length > 0 {
			m.prefetch(from, length)
		}
		m.read(b*testBlockBytes, testBlockBytes)
	}
	return m
}

func TestReadaheadFollowsScans(t *testing.T) {
	const blocks = 1000
	for name, c := range map[string]struct {
		scans, randomReadsPerBlock int64
		skipEvery                  int64
	}{
		"one scan":               {scans: 1},
		"cached blocks":          {scans: 1, skipEvery: 5},
		"concurrent scans":       {scans: maxReadRuns},
		"among many point reads": {scans: 2, randomReadsPerBlock: 20},
	} {
		rng := rand.New(rand.NewPCG(1, 2))
		var order []int64
		var random int64
		for b := range int64(blocks) {
			if c.skipEvery > 0 && b%c.skipEvery == c.skipEvery-1 {
				continue
			}
			for scan := range c.scans {
				order = append(order, scan*2*blocks+b)
			}
			for range min(b/minSequentialReads, 1) * c.randomReadsPerBlock {
				order = append(order, 1e6+rng.Int64N(1e6))
				random++
			}
		}
		m := readBlocks(order)
		if misses := m.misses - random; misses >= c.scans*minSequentialReads {
			t.Errorf("%s: %d reads of scans were not prefetched", name, misses)
		}
		if m.prefetches > c.scans*blocks/20 || m.prefetchSize > c.scans*(blocks*testBlockBytes+maxReadaheadBytes) {
			t.Errorf("%s: %d prefetches of %d bytes", name, m.prefetches, m.prefetchSize)
		}
	}
}

func TestReadaheadWastesLittle(t *testing.T) {
	var scan []int64
	for b := range int64(100) {
		scan = append(scan, b)
		if m := readBlocks(scan); m.prefetchSize > 3*m.reads*testBlockBytes {
			t.Errorf("a scan of %d blocks prefetched %d bytes", m.reads, m.prefetchSize)
		}
	}
	backward := slices.Clone(scan)
	slices.Reverse(backward)
	if m := readBlocks(backward); m.prefetches > 0 {
		t.Errorf("a reverse scan caused %d prefetches", m.prefetches)
	}
	// Random reads follow a scan, whose state they must not keep alive.
	for fileBlocks, maxPercent := range map[int64]int64{256: 2, 2048: 1} {
		rng := rand.New(rand.NewPCG(1, 2))
		order := slices.Clone(scan)
		for range 20_000 {
			order = append(order, rng.Int64N(fileBlocks))
		}
		extra := readBlocks(order).prefetchSize - readBlocks(scan).prefetchSize
		if percent := 100 * extra / (20_000 * testBlockBytes); percent >= maxPercent {
			t.Errorf("random reads of a file of %d blocks fetched %d%% more", fileBlocks, percent)
		}
	}
}

// blobReadFS gives each blob file a pageCacheModel.
type blobReadFS struct {
	vfs.FS
	mu    sync.Mutex
	files map[string]*pageCacheModel
}

type blobReadFile struct {
	vfs.File
	fs   *blobReadFS
	name string
}

func (fs *blobReadFS) Open(name string, o ...vfs.OpenOption) (vfs.File, error) {
	file, err := fs.FS.Open(name, o...)
	if err != nil || !isBlob(name) {
		return file, err
	}
	return blobReadFile{file, fs, name}, nil
}

func (f blobReadFile) record(op func(*pageCacheModel, int64, int64), offset, size int64) {
	f.fs.mu.Lock()
	defer f.fs.mu.Unlock()
	if f.fs.files[f.name] == nil {
		f.fs.files[f.name] = &pageCacheModel{}
	}
	op(f.fs.files[f.name], offset, size)
}

func (f blobReadFile) ReadAt(p []byte, offset int64) (int, error) {
	f.record((*pageCacheModel).read, offset, int64(len(p)))
	return f.File.ReadAt(p, offset)
}

func (f blobReadFile) Prefetch(offset, length int64) error {
	f.record((*pageCacheModel).prefetch, offset, length)
	return nil
}

// takeTotals returns the counts of all files, and empties their caches.
func (fs *blobReadFS) takeTotals() (total pageCacheModel) {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	for _, m := range fs.files {
		total.reads += m.reads
		total.misses += m.misses
		total.prefetches += m.prefetches
		total.prefetchSize += m.prefetchSize
	}
	clear(fs.files)
	return total
}

// randomValue returns a value of the given size that compresses poorly.
func randomValue(seed, size int) string {
	b := make([]byte, size/2)
	_, _ = io.ReadFull(seededReader(uint64(seed)), b)
	return hex.EncodeToString(b)
}

// The scans alternate between more blob files than Pebble keeps readahead state for.
func TestScansReadAheadInBlobFiles(t *testing.T) {
	const files, itemsPerFile = 12, 400
	fs := &blobReadFS{FS: vfs.NewMem(), files: map[string]*pageCacheModel{}}
	noItemCache := func(o *Options) { o.ItemCacheBytes = -1 }
	s := openTestStore(t, fs, noItemCache)
	for file := range files {
		var merges []MergeRequest
		for i := file * itemsPerFile; i < (file+1)*itemsPerFile; i++ {
			merges = append(merges, MergeRequest{Key: testKey(fmt.Sprint(i), ""), State: s.remoteState(t, randomValue(i, 1<<10))})
		}
		for _, err := range s.Merge(t.Context(), merges) {
			must(t, err)
		}
		must(t, dbOf(s.engine).Flush())
	}
	measure := func(read func()) pageCacheModel {
		mustClose(t, s)
		s = openTestStore(t, fs, noItemCache)
		fs.takeTotals()
		read()
		return fs.takeTotals()
	}
	for name, scan := range map[string]func(){
		"pages": func() {
			for req, done := (RangeRequest{Bucket: 7, LimitItems: 50}), false; !done; {
				items, exhausted, err := s.Range(t.Context(), req)
				must(t, err)
				req.Start, done = append(items[len(items)-1].Key, 0), exhausted
			}
		},
		"scrub": func() {
			for at, more := (ScrubPosition{}), true; more; {
				var err error
				_, at, more, err = s.MerkleTrees().Scrub(t.Context(), at, noDelay)
				must(t, err)
			}
		},
	} {
		m := measure(scan)
		t.Logf("%s: %d reads, %d not prefetched, %d prefetches of %d bytes", name, m.reads, m.misses, m.prefetches, m.prefetchSize)
		if m.reads < files*itemsPerFile/4 || m.misses+m.prefetches > m.reads/5 {
			t.Errorf("%s: %d block reads needed %d disk reads and %d prefetches", name, m.reads, m.misses, m.prefetches)
		}
	}
	m := measure(func() {
		for i := range files * itemsPerFile {
			s.get(t, testKey(fmt.Sprint(i), ""))
		}
	})
	t.Logf("point reads: %d reads, %d prefetches of %d bytes", m.reads, m.prefetches, m.prefetchSize)
	if m.reads < files*itemsPerFile/4 || m.prefetchSize > m.reads*testBlockBytes/20 {
		t.Errorf("%d random block reads prefetched %d bytes", m.reads, m.prefetchSize)
	}
}
