package archive

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"
)

// indexedFullBackup returns a sealed full backup of items. If edit is not nil, it can corrupt the
// per-block bucket lists before the index is built from them.
func indexedFullBackup(t testing.TB, items []Item, edit func([]BlockContent)) []byte {
	t.Helper()
	var packed bytes.Buffer
	var p BlockWriter
	must(t, p.Begin(&packed))
	for _, i := range items {
		must(t, p.Add(i))
	}
	must(t, p.End())
	if edit != nil {
		edit(p.BlockContents)
	}
	base := FullBackupHeader{Ranges: []Range{{}, {NumBlocks: len(p.BlockSizes)}}}
	header, sizes, blocks := EncodeIndexedFullBackup(base,
		ObjectBody{p.BlockSizes, p.BlockContents, bytes.NewReader(packed.Bytes())})
	object, _, err := testKey.Seal("base/a", fixedRand(), header, Blocks{sizes, io.NewSectionReader(blocks, 0, 1<<40)})
	must(t, err)
	b, err := io.ReadAll(object)
	must(t, err)
	return b
}

func collectItems(items func(func(Item, error) bool)) (out []Item, err error) {
	for i, err := range items {
		if err != nil {
			return nil, err
		}
		out = append(out, Item{i.Bucket, bytes.Clone(i.Key), bytes.Clone(i.State)})
	}
	return out, nil
}

func filterBucket(items []Item, bucket uint64) (out []Item) {
	for _, i := range items {
		if i.Bucket == bucket {
			out = append(out, i)
		}
	}
	return out
}

// TestBucketItems checks that BucketExtents finds exactly the items of one bucket, in order. The
// larger cases have several batches, and lanes (groups of buckets) that span several blocks.
func TestBucketItems(t *testing.T) {
	for _, c := range []struct{ buckets, items, size int }{{1, 3, 9}, {3, 50, 9}, {200, 900, 9}, {30, 100, 90_000}} {
		rng := rand.New(rand.NewPCG(1, uint64(c.buckets)))
		var items []Item
		for i := range c.items {
			bucket := uint64(rng.IntN(c.buckets) * rng.IntN(2))
			items = append(items, Item{bucket, fmt.Append(nil, i), make([]byte, c.size)})
		}
		o, err := testKey.Open("base/a", readFrom(indexedFullBackup(t, items, nil)))
		must(t, err)
		_, err = o.FullBackupHeader()
		must(t, err)
		for bucket := range uint64(c.buckets + 1) {
			split := rng.IntN(o.NumBlocks() + 1)
			head, err := collectItems(bucketItems(o, bucket, 0, split))
			must(t, err)
			tail, err := collectItems(bucketItems(o, bucket, split, o.NumBlocks()))
			must(t, err)
			if got, want := append(head, tail...), filterBucket(items, bucket); !reflect.DeepEqual(got, want) {
				t.Fatalf("%+v, bucket %d: got %d items, want %d in order", c, bucket, len(got), len(want))
			}
		}
	}
}

// TestDamageNeverHidesItems corrupts and truncates an object at each byte of its blocks. Reading a
// bucket must either fail or return all of its items, and must succeed if only the index is
// damaged.
func TestDamageNeverHidesItems(t *testing.T) {
	items := makeItems(9, 20)
	object := indexedFullBackup(t, items, nil)
	intact, err := testKey.Open("base/a", readFrom(object))
	must(t, err)
	for at := intact.offsets[0]; at < int64(len(object)); at++ {
		changed := bytes.Clone(object)
		changed[at] ^= 1 << (at % 8)
		for i, damaged := range [][]byte{changed, object[:at]} {
			o, err := testKey.Open("base/a", readFrom(damaged))
			must(t, err)
			if _, err := collectItems(o.Items(0, o.NumBlocks())); !errors.As(err, new(*DamagedError)) {
				t.Fatalf("byte %d: a full read returned %v", at, err)
			}
			onlyIndex := i == 0 && at < intact.offsets[numIndexBlocks]
			for bucket := uint64(1); bucket <= 3; bucket++ {
				got, err := collectItems(bucketItems(o, bucket, 0, o.NumBlocks()))
				if err == nil && !reflect.DeepEqual(got, filterBucket(items, bucket)) || err != nil && onlyIndex {
					t.Fatalf("byte %d, bucket %d: %d items, %v", at, bucket, len(got), err)
				}
			}
		}
	}
}

func TestFullReadFindsAWrongIndex(t *testing.T) {
	o, err := testKey.Open("base/a",
		readFrom(indexedFullBackup(t, makeItems(9, 20), func(c []BlockContent) { c[1].Buckets = nil })))
	must(t, err)
	if _, err := collectItems(o.Items(0, o.NumBlocks())); !errors.Is(err, errNotIndexed) ||
		!errors.As(err, new(*DamagedError)) {
		t.Errorf("got %v, want damage", err)
	}
}

func TestFailedIndexReadIsRetried(t *testing.T) {
	var items []Item
	for bucket := range uint64(300) { // the index exceeds the first read
		items = append(items, Item{bucket, []byte("key"), []byte("state")})
	}
	object, failure := indexedFullBackup(t, items, nil), error(nil)
	o, err := testKey.Open("base/a", func(at, size int64) (io.ReadCloser, error) {
		if failure != nil {
			return nil, failure
		}
		return readFrom(object)(at, size)
	})
	must(t, err)
	failure = errors.New("unreachable")
	if _, err := collectItems(bucketItems(o, 1000, 0, o.NumBlocks())); !errors.Is(err, failure) {
		t.Errorf("got %v, want the store's error", err)
	}
	failure = nil
	if got, err := collectItems(bucketItems(o, 7, 0, o.NumBlocks())); len(got) != 1 || err != nil {
		t.Errorf("got %d items, %v", len(got), err)
	}
}

func TestCoalesceBlockRuns(t *testing.T) {
	for name, c := range map[string]struct {
		sizes      []int
		runs, want []indexRange
	}{
		"smallest gaps first": {[]int{10, 50, 10, 20, 10, 1200}, []indexRange{{0, 1}, {2, 3}, {4, 5}},
			[]indexRange{{0, 1}, {2, 5}}},
		"large bucket": {[]int{500, 200, 500}, []indexRange{{0, 1}, {2, 3}}, []indexRange{{0, 3}}},
		"large gap": {[]int{1, maxCoalescedGapBytes + 1, 1, 1 << 28}, []indexRange{{0, 1}, {2, 3}},
			[]indexRange{{0, 1}, {2, 3}}},
	} {
		offsets := []int{0}
		for i, size := range c.sizes {
			offsets = append(offsets, offsets[i]+size)
		}
		if got := coalesceBlockRuns(c.runs, offsets); !slices.Equal(got, c.want) {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}

// TestIndexEncoding pins the bytes and the fingerprint function, on which existing archives depend.
func TestIndexEncoding(t *testing.T) {
	x := newIndex([]BlockContent{{0, []uint64{1, 2}}, {0, []uint64{1}}, {}, {}, {0, []uint64{1}}})
	const want = "5b2a4d180c0000000102ef8d0f0087b918030004"
	if got := fmt.Sprintf("%x", x.encode()); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
	later := x.encode()
	later[8]++
	if got, err := decodeIndex(later, 5); got != nil || err != nil {
		t.Errorf("a later version must be ignored: got %v, %v", got, err)
	}
}

func FuzzIndex(f *testing.F) {
	f.Add(bucketIndex{}.encode()[8:], uint16(0))
	f.Add(bucketIndex{0: {{0, 1}}, 1<<fingerprintBits - 1: {{1, 4}, {5, 6}, {90, 300}}}.encode()[8:], uint16(300))
	f.Fuzz(func(t *testing.T, payload []byte, blocks uint16) {
		_, _ = decodeIndex(payload, int(blocks))
		frame := append([]byte{0x5b, 0x2a, 0x4d, 0x18, byte(len(payload)), byte(len(payload) >> 8), 0, 0}, payload...)
		x, err := decodeIndex(frame, int(blocks))
		if err != nil || x == nil {
			return
		}
		if again := x.encode(); !bytes.Equal(again, frame) {
			t.Errorf("%x is encoded again as %x", frame, again)
		}
		for _, runs := range x {
			end := -1
			for _, r := range runs {
				if r.first <= end || r.end <= r.first || r.end > int(blocks) {
					t.Fatalf("invalid runs %v in %d blocks", runs, blocks)
				}
				end = r.end
			}
		}
	})
}
