package archive

import (
	"bytes"
	"fmt"
	"io"
	"iter"
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"
)

// bucketItems yields the items of one bucket in the blocks [first, end).
func bucketItems(o *Object, bucket uint64, first, end int) iter.Seq2[Item, error] {
	return func(yield func(Item, error) bool) {
		var decoder BlockDecoder
		defer decoder.Close()
		extents, err := o.BucketExtents(bucket, [][2]int{{first, end}})
		for _, e := range extents {
			if e, err = e.Fetch(); err != nil {
				break
			}
			for block := range e.Blocks() {
				for item, err := range e.Items(block, &decoder) {
					if (err != nil || item.Bucket == bucket) && !yield(item, err) || err != nil {
						return
					}
				}
			}
		}
		if err != nil {
			yield(Item{}, err)
		}
	}
}

func offsetsOf(sizes ...int64) []int64 {
	offsets := []int64{100}
	for _, size := range sizes {
		offsets = append(offsets, offsets[len(offsets)-1]+size)
	}
	return offsets
}

func TestMaxGap(t *testing.T) {
	for name, c := range map[string]struct {
		count           int
		own, others, to int64
	}{
		"one of five equal buckets":              {600, 2000, 8000, maxCoalescedGapBytes},
		"small bucket in a small pack":           {60, 150, 6000, maxCoalescedGapBytes},
		"small bucket in a large pack":           {600, 150, 30_000, freeGapBytes},
		"small bucket in two seconds of the log": {2, 150, 30_000, freeGapBytes},
	} {
		var runs []indexRange
		for i := range c.count {
			runs = append(runs, indexRange{2 * i, 2*i + 1})
		}
		if got := maxGapFor(runs, offsetsOf(slices.Repeat([]int64{c.own, c.others}, c.count)...)); got != c.to {
			t.Errorf("%s: got %d, want %d", name, got, c.to)
		}
	}
}

// The groups hold exactly the wanted blocks, keep their bounds, and are divided only where a bound requires it.
func TestGroupRuns(t *testing.T) {
	const maxGap = 100_000
	rng := rand.New(rand.NewPCG(1, 2))
	for range 300 {
		var sizes []int64
		var runs []indexRange
		var wanted [][2]int
		var want, got []int
		for block := range rng.IntN(60) {
			sizes = append(sizes, 1+rng.Int64N(1<<rng.IntN(23)))
			listed, inPeriod := rng.IntN(3) > 0, rng.IntN(5) > 0
			if listed {
				runs = append(runs, indexRange{block, block + 1})
			}
			if last := len(wanted) - 1; inPeriod && last >= 0 && wanted[last][1] == block {
				wanted[last][1]++
			} else if inPeriod {
				wanted = append(wanted, [2]int{block, block + 1})
			}
			if listed && inPeriod {
				want = append(want, block)
			}
		}
		offsets := offsetsOf(sizes...)
		previous := indexRange{}
		for i, group := range groupRuns(intersectRuns(runs, wanted), offsets, maxGap) {
			span := indexRange{group[0].first, group[len(group)-1].end}
			if size := offsets[span.end] - offsets[span.first]; size > MaxExtentBytes && span.end-span.first > 1 {
				t.Fatalf("the group %v has %d bytes", group, size)
			}
			for j := 1; j < len(group); j++ {
				if gap := offsets[group[j].first] - offsets[group[j-1].end]; gap > maxGap {
					t.Fatalf("the group %v has a gap of %d bytes", group, gap)
				}
			}
			if i > 0 && offsets[span.first]-offsets[previous.end] <= maxGap &&
				offsets[span.first+1]-offsets[previous.first] <= MaxExtentBytes {
				t.Fatalf("block %d could have joined %v", span.first, previous)
			}
			got, previous = slices.AppendSeq(got, Extent{runs: group}.Blocks()), span
		}
		if !slices.Equal(got, want) {
			t.Fatalf("got the blocks %v, want %v", got, want)
		}
	}
}

// alternatingObject returns an indexed object whose blocks belong to the buckets 1 and 2 in turn.
func alternatingObject(t *testing.T, blocks int) (object []byte, items []Item) {
	var w BlockWriter
	var data bytes.Buffer
	must(t, w.Begin(&data))
	for i := range blocks {
		items = append(items, Item{uint64(1 + i%2), fmt.Append(nil, i), []byte("state")})
		must(t, w.Add(items[i]))
		must(t, w.End())
	}
	payload, sizes, body := EncodeIndexedFullBackup(FullBackupHeader{Ranges: []Range{{NumBlocks: blocks}}},
		ObjectBody{BlockSizes: w.BlockSizes, BlockContents: w.BlockContents, Blocks: bytes.NewReader(data.Bytes())})
	r, _, err := testKey.Seal("base/a", rand.NewChaCha8([32]byte{}), payload, Blocks{sizes, io.NewSectionReader(body, 0, 1<<40)})
	must(t, err)
	object, err = io.ReadAll(r)
	must(t, err)
	return object, items
}

func TestRequestsForAlternatingBlocks(t *testing.T) {
	object, items := alternatingObject(t, 1000)
	for prefetch, want := range map[int64]int{0: 3, 4000: 2, int64(len(object)): 1} {
		requests := 0
		o, err := testKey.OpenPrefetching("base/a", func(from, size int64) (io.ReadCloser, error) {
			requests++
			return readFrom(object)(from, size)
		}, prefetch)
		must(t, err)
		got, err := collectItems(bucketItems(o, 1, 0, o.NumBlocks()))
		if must(t, err); !reflect.DeepEqual(got, filterBucket(items, 1)) {
			t.Errorf("first request of %d bytes: got %d items, want 500", prefetch, len(got))
		}
		if requests != want {
			t.Errorf("first request of %d bytes: got %d requests, want %d", prefetch, requests, want)
		}
	}
}

func TestDamageInAGapIsIgnored(t *testing.T) {
	object, items := alternatingObject(t, 10)
	o, err := testKey.Open("base/a", readFrom(object))
	must(t, err)
	object[o.offsets[numIndexBlocks+3]] ^= 1
	o, err = testKey.Open("base/a", readFrom(object))
	must(t, err)
	if got, err := collectItems(bucketItems(o, 1, 0, o.NumBlocks())); err != nil || !reflect.DeepEqual(got, filterBucket(items, 1)) {
		t.Errorf("the intact bucket: got %d items, %v", len(got), err)
	}
	if _, err := collectItems(bucketItems(o, 2, 0, o.NumBlocks())); err == nil {
		t.Error("the damaged bucket was read")
	}
}
