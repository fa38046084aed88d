package backup

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/spool"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/storage"
)

// openCountingFS counts the files that are opened for reading. A spool opens a file for each block.
type openCountingFS struct {
	vfs.FS
	opens atomic.Int64
}

func (fs *openCountingFS) Open(name string, opts ...vfs.OpenOption) (vfs.File, error) {
	fs.opens.Add(1)
	return fs.FS.Open(name, opts...)
}

// spooledFeed is a ChangeFeed whose spool has one file.
type spooledFeed struct {
	*ChangeFeed
	t         *testing.T
	fs        *openCountingFS
	items     []archive.Item
	numBlocks int
}

func newSpooledFeed(t *testing.T, numItems, stateBytes int) *spooledFeed {
	f := &spooledFeed{ChangeFeed: serviceWithoutArchive(t, new(time.Now())).Feed, t: t}
	f.replaceSpool(numItems, stateBytes)
	return f
}

// replaceSpool opens a new spool, whose items alternate between the buckets 0 and 1.
func (f *spooledFeed) replaceSpool(numItems, stateBytes int) {
	f.fs, f.items = &openCountingFS{FS: vfs.NewMem()}, nil
	s, err := spool.Open(spool.Options{FS: f.fs, Dir: "spool", MaxPendingBytes: 1 << 30})
	if err != nil {
		f.t.Fatal(err)
	}
	files, err := s.Write(archive.Segment{From: 1, End: 2}, func(add func(archive.Item) error, _ func() error) error {
		for i := range numItems {
			key := storage.AppendRangeKey(nil, storage.Key{Token: uint64(i), Partition: fmt.Append(nil, i)})
			item := archive.Item{Bucket: uint64(i % 2), Key: key, State: bytes.Repeat([]byte{byte(i)}, stateBytes)}
			f.items = append(f.items, item)
			if err := add(item); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		f.t.Fatal(err)
	}
	f.archiver.spool, f.archiver.started, f.numBlocks = s, true, len(files[0].BlockSizes)
}

// feedReader reads a spooledFeed from the start, and checks that it receives exactly its own items.
type feedReader struct {
	feed *spooledFeed
	req  *peerpb.ReadChanges
	want []archive.Item // the items that have yet to arrive
}

func (f *spooledFeed) newReader(bucket uint64, prefix string) *feedReader {
	start := &peerpb.SpoolPosition{Process: f.opts.Store.ProcessID(), File: 1}
	return &feedReader{
		feed: f, req: &peerpb.ReadChanges{BucketId: bucket, Prefix: []byte(prefix), Next: start},
		want: slices.DeleteFunc(slices.Clone(f.items), func(i archive.Item) bool {
			key, _ := storage.DecodeRangeKey(i.Bucket, i.Key)
			return i.Bucket != bucket || !bytes.HasPrefix(key.Partition, []byte(prefix))
		}),
	}
}

// readPage reads one reply. It overwrites the reply's items, which must not affect other feeds.
func (r *feedReader) readPage() (more bool) {
	t := r.feed.t
	reply, err := r.feed.ReadChanges(t.Context(), r.req)
	if err != nil || reply.GetMissing() {
		t.Errorf("feed {%v} failed: %v", r.req, err)
		return false
	}
	for _, got := range reply.GetItems() {
		if len(r.want) == 0 || !bytes.Equal(got.GetKey(), r.want[0].Key) || !bytes.Equal(got.GetState(), r.want[0].State) {
			t.Errorf("feed {%v} received a wrong item with the key %q", r.req, got.GetKey())
			return false
		}
		r.want = r.want[1:]
		clear(got.GetKey())
		clear(got.GetState())
	}
	if !reply.GetMore() && len(r.want) > 0 {
		t.Errorf("feed {%v} missed %d items", r.req, len(r.want))
	}
	r.req.Next = reply.GetNext()
	return reply.GetMore()
}

func (r *feedReader) readAll() {
	for r.readPage() {
	}
}

func TestFeedsShareBlocks(t *testing.T) {
	f := newSpooledFeed(t, 3000, 1000)
	for _, prefix := range []string{"", "1", "12", "unused", ""} {
		for bucket := range uint64(3) {
			f.newReader(bucket, prefix).readAll()
		}
	}
	if reads := int(f.fs.opens.Load()); reads != f.numBlocks {
		t.Errorf("15 feeds read %d blocks from the disk, want %d", reads, f.numBlocks)
	}
}

// Feeds take turns at the spool, so they share its blocks even if the cache holds only some of them.
func TestFeedsShareBlocksOfLongLog(t *testing.T) {
	f := newSpooledFeed(t, 3*maxCachedBlockBytes/10_000, 10_000)
	readers := []*feedReader{f.newReader(0, "unused"), f.newReader(1, "77"), f.newReader(2, "")}
	for len(readers) > 0 {
		readers = slices.DeleteFunc(readers, func(r *feedReader) bool { return !r.readPage() })
	}
	if reads := int(f.fs.opens.Load()); reads != f.numBlocks {
		t.Errorf("3 feeds read %d blocks from the disk, want %d", reads, f.numBlocks)
	}
}

func TestConcurrentFeedsSurviveEvictions(t *testing.T) {
	f := newSpooledFeed(t, 2*maxCachedBlockBytes/10_000, 10_000)
	var readers sync.WaitGroup
	for i, prefix := range []string{"", "", "1", "1", "5", "unused"} {
		readers.Go(f.newReader(uint64(i%2), prefix).readAll)
	}
	readers.Wait()
}

// A node opens a new spool, whose file numbers may start at 1 again, when backups are enabled again.
func TestFeedIgnoresBlocksOfEarlierSpool(t *testing.T) {
	f := newSpooledFeed(t, 10, 10)
	f.newReader(0, "").readAll()
	f.replaceSpool(10, 20)
	f.newReader(0, "").readAll()
}

func TestBlockCacheIsBounded(t *testing.T) {
	c := newBlockCache()
	for i, size := range slices.Concat(make([]int, 200), []int{3 << 20, 3 << 20, 1, 3 << 20, maxCachedBlockBytes + 1, 1}) {
		id, block := blockID{index: i}, make(archive.DecompressedBlock, 0, size)
		c.add(id, block)
		c.add(id, block)
		if _, ok := c.get(id); ok != (size <= maxCachedBlockBytes) {
			t.Errorf("a block of %d bytes is cached: %v", size, ok)
		}
		held, ids := 0, map[blockID]bool{}
		for _, e := range c.entries {
			held, ids[e.id] = held+cap(e.block), true
		}
		if n := len(c.entries); held > maxCachedBlockBytes || n > maxCachedBlockBytes/minCachedBlockBytes || n != len(ids) {
			t.Fatalf("the cache holds %d bytes in %d entries for %d blocks", held, n, len(ids))
		}
	}
}

func TestBlockCacheEmptiesWhenPollsStop(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newBlockCache()
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		go c.run(ctx)
		for range 2 {
			for i := range 2 {
				c.add(blockID{index: i}, archive.DecompressedBlock("items"))
				synctest.Sleep(time.Second)
				if _, ok := c.get(blockID{index: i}); !ok {
					t.Error("a block was dropped before the next poll")
				}
			}
			synctest.Sleep(time.Second)
			if c.entries != nil || c.size != 0 {
				t.Errorf("the cache still holds %d blocks and %d bytes", len(c.entries), c.size)
			}
		}
	})
}
