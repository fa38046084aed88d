package archive

import (
	"encoding/binary"
	"fmt"
	"io"
	"math/rand/v2"
	"testing"

	"github.com/klauspost/compress/zstd"
)

// makeOrderItems returns items with JSON values of about 200 bytes, in token order and in random buckets.
func makeOrderItems(n, buckets int) []Item {
	rng := rand.New(rand.NewPCG(1, 2))
	items := make([]Item, n)
	for i := range items {
		token := uint64(i*65536/n)<<48 | rng.Uint64()>>16
		items[i] = Item{
			Bucket: uint64(1+rng.IntN(buckets)) * 0xD6E8FEB86659FD93,
			Key:    fmt.Appendf(binary.BigEndian.AppendUint64(nil, token), "order:%d", rng.Uint32()),
			State: fmt.Appendf(nil, `{"id":%d,"customer":"%016x","status":"shipped","currency":"EUR","total":%d,`+
				`"address":{"street":"%d Station Road","city":"Springfield"},"session":"%016x%016x"}`,
				rng.Uint32(), rng.Uint64(), rng.IntN(1e5), rng.IntN(200), rng.Uint64(), rng.Uint64()),
		}
	}
	return items
}

// sizePackedByLane packs items into a log segment and returns its stored size, including the bucket index.
func sizePackedByLane(t testing.TB, p *BlockWriter, items []Item) (size int) {
	must(t, p.Begin(io.Discard))
	for _, i := range items {
		if err := p.Add(i); err != nil {
			t.Fatal(err)
		}
	}
	must(t, p.End())
	_, sizes, _ := EncodeIndexedLog(LogHeader{Segments: []Segment{{BlockCounts: p.BlockCounts}}},
		ObjectBody{BlockSizes: p.BlockSizes, BlockContents: p.BlockContents})
	for _, n := range sizes {
		size += n + authTagSize
	}
	return size
}

// newSectionSizer returns the baseline for sizePackedByLane: a function that computes a log
// segment's size if its blocks are split by token range instead of by bucket.
func newSectionSizer(t testing.TB) func([]Item) int {
	e, err := zstd.NewWriter(nil, zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithEncoderConcurrency(1),
		zstd.WithWindowSize(BlockSize))
	must(t, err)
	var block, packed []byte
	return func(items []Item) (size int) {
		for i, item := range items {
			block = appendItem(block, item)
			if i+1 == len(items) || SectionOf(items[i+1].Key) != SectionOf(item.Key) || len(block) >= BlockSize {
				packed, block = e.EncodeAll(block, packed[:0]), block[:0]
				size += len(packed) + authTagSize
			}
		}
		return size
	}
}

func TestLanesCompressAboutAsWellAsSections(t *testing.T) {
	for _, buckets := range []int{1, 20, 200} {
		for _, n := range []int{50, 300, 5000} {
			items := makeOrderItems(n, buckets)
			got, baseline := sizePackedByLane(t, new(BlockWriter), items), newSectionSizer(t)(items)
			t.Logf("%d items in %d buckets: %d bytes, baseline %d", n, buckets, got, baseline)
			if got > baseline*115/100 {
				t.Error("want at most 15 % more than the baseline")
			}
		}
	}
}

func BenchmarkLanes(b *testing.B) {
	for _, buckets := range []int{1, 200} {
		items, p := makeOrderItems(5000, buckets), new(BlockWriter)
		for name, pack := range map[string]func([]Item) int{
			"lanes": func(items []Item) int { return sizePackedByLane(b, p, items) }, "baseline": newSectionSizer(b),
		} {
			b.Run(fmt.Sprintf("buckets=%d/%s", buckets, name), func(b *testing.B) {
				size := 0
				for b.Loop() {
					size = pack(items)
				}
				b.ReportMetric(float64(size)/float64(len(items)), "bytes/item")
			})
		}
	}
}
