package archive

import (
	"bytes"
	"encoding/hex"
	"errors"
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/starling-db/starling/causal"
)

var testKey = Key{1, 2, 3}

// fixedRand returns a deterministic random source.
func fixedRand() io.Reader { return rand.NewChaCha8([32]byte{7}) }

// readFrom returns a ReadFunc that reads from object.
func readFrom(object []byte) ReadFunc {
	return func(at, size int64) (io.ReadCloser, error) {
		r := bytes.NewReader(object)
		return io.NopCloser(io.NewSectionReader(r, at, size)), nil
	}
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// sealedLogObject returns a sealed log object with one segment that contains items.
func sealedLogObject(t testing.TB, name string, items []Item) []byte {
	t.Helper()
	var packed bytes.Buffer
	var p BlockWriter
	must(t, p.Begin(&packed))
	for _, i := range items {
		must(t, p.Add(i))
	}
	must(t, p.End())
	segment := Segment{From: boundaryAt(6), End: boundaryAt(7), ProcessID: 99, BlockCounts: p.BlockCounts}
	header := LogHeader{Frontier: boundaryAt(5), ArchivedUntil: boundaryAt(7),
		Members:  []MemberProgress{{Node: [16]byte{7}, ArchivedUntil: boundaryAt(4)}, {Node: [16]byte{8}}},
		Segments: []Segment{segment}}.Append(nil)
	object, size, err := testKey.Seal(name, fixedRand(), header, Blocks{p.BlockSizes, &packed})
	if err != nil {
		t.Fatal(err)
	}
	b, err := io.ReadAll(object)
	if err != nil || int64(len(b)) != size {
		t.Fatalf("%d bytes instead of %d, %v", len(b), size, err)
	}
	return b
}

// boundaryAt returns the HLC boundary just before the given second, counted from 2026-05-04 12:00
// UTC.
func boundaryAt(second int64) causal.HLC { return causal.NewHLC((1777896000+second)*1000, 0) - 1 }

func readLogObject(k Key, name string, object []byte) (log LogHeader, items []Item, err error) {
	o, err := k.Open(name, readFrom(object))
	if err != nil {
		return log, nil, err
	}
	if log, err = o.LogHeader(); err != nil {
		return log, nil, err
	}
	for i, err := range o.Items(0, o.NumBlocks()) {
		if err != nil {
			return log, nil, err
		}
		items = append(items, Item{i.Bucket, bytes.Clone(i.Key), bytes.Clone(i.State)})
	}
	return log, items, nil
}

func makeItems(n, size int) (items []Item) {
	rng := rand.New(rand.NewPCG(1, 2))
	for i := range n {
		state := make([]byte, rng.IntN(size+1))
		for i := range state {
			state[i] = "abcdefgh"[rng.IntN(8)]
		}
		items = append(items, Item{uint64(i%3 + 1), []byte{byte(i * 256 / n), byte(i)}, state})
	}
	return items
}

func TestItemsRoundTrip(t *testing.T) {
	for name, items := range map[string][]Item{
		"none": nil, "one": makeItems(1, 10), "a second's": makeItems(1000, 1000), "large ones": makeItems(5, 3<<20), "an empty one": {{1, []byte{0}, nil}},
	} {
		object := sealedLogObject(t, "log/a", items)
		log, got, err := readLogObject(testKey, "log/a", object)
		if err != nil || len(got) != len(items) || log.Frontier != boundaryAt(5) ||
			log.Segments[0].End != boundaryAt(7) || log.Segments[0].ProcessID != 99 {
			t.Errorf("%s: %d items, want %d; %+v, %v", name, len(got), len(items), log, err)
		}
		for _, list := range [][]Item{got, items} { // only the order within a bucket is kept
			slices.SortStableFunc(list, func(a, b Item) int { return int(a.Bucket) - int(b.Bucket) })
		}
		for i := range got {
			if want := items[i]; got[i].Bucket != want.Bucket || !bytes.Equal(got[i].Key, want.Key) || !bytes.Equal(got[i].State, want.State) {
				t.Errorf("%s: item %d differs", name, i)
				break
			}
		}
	}
}

func TestTamperingIsDetected(t *testing.T) {
	items := makeItems(64, 40)
	object := sealedLogObject(t, "log/a", items)
	check := func(what string, k Key, name string, object []byte) {
		_, _, err := readLogObject(k, name, object)
		if damaged, ok := errors.AsType[*DamagedError](err); !ok || damaged.Name != name {
			t.Errorf("%s: %v", what, err)
		}
	}
	for i := range object {
		changed := bytes.Clone(object)
		changed[i] ^= 1 << (i % 8)
		check(fmt.Sprintf("byte %d", i), testKey, "log/a", changed)
		check(fmt.Sprintf("cut at %d", i), testKey, "log/a", object[:i])
	}
	check("another key", Key{1, 2, 4}, "log/a", object)
	check("another name", testKey, "log/b", object)
}

func TestSealFailsOnTruncatedInput(t *testing.T) {
	object, _, err := testKey.Seal("a", fixedRand(), nil, Blocks{[]int{3, 3}, strings.NewReader("abcd")})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := io.ReadAll(object); !errors.Is(err, io.ErrUnexpectedEOF) || !strings.Contains(err.Error(), "block 2 of 2") {
		t.Errorf("%v", err)
	}
}

func TestParseKey(t *testing.T) {
	k, err := NewKey(fixedRand())
	if err != nil {
		t.Fatal(err)
	}
	text := k.Text()
	const keyPrefix = "starling-archive-key-1-"
	for _, saved := range []string{text, strings.TrimSpace(text), "\ufeff" + strings.TrimSpace(text) + "\r\n", " " + text + "\n\n", strings.ToUpper(text[len(keyPrefix):])} {
		if !strings.Contains(saved, keyPrefix) {
			saved = keyPrefix + saved
		}
		if got, err := ParseKey([]byte(saved)); err != nil || got != k {
			t.Errorf("%q: %v", saved, err)
		}
	}
	mistyped := strings.Replace(text, text[40:41], map[bool]string{true: "1", false: "0"}[text[40] == '0'], 1)
	for _, bad := range []string{"", "secret", keyPrefix, keyPrefix + "00", text[:len(text)-3], mistyped} {
		if _, err := ParseKey([]byte(bad)); !errors.Is(err, ErrInvalidKey) {
			t.Errorf("%q: %v", bad, err)
		}
	}
}

func TestObjectNamesRoundTrip(t *testing.T) {
	n := Name{
		Kind: KindLog, Node: [16]byte{0xab, 15: 1}, ProcessID: 0x1234, SeqNum: 17342,
		From: boundaryAt(4), End: boundaryAt(6),
	}
	const want = "log/ab000000000000000000000000000001/0000000000001234/0000017342-20260504T120004Z-20260504T120006Z"
	if n.String() != want {
		t.Errorf("%s", n)
	}
	first := Name{Kind: KindFullBackup, SeqNum: 1, End: boundaryAt(6)}
	pack := n
	if pack.NumEarlierMerged = 299; pack.String() != want+"+299" || pack.FirstSeqNum() != 17043 {
		t.Errorf("pack name = %s, first number = %d", pack, pack.FirstSeqNum())
	}
	for _, n := range []Name{n, first, pack} {
		if got, ok := ParseName(n.String()); !ok || got != n {
			t.Errorf("%s parsed as %+v, %t", n, got, ok)
		}
	}
	document := MetadataName{boundaryAt(6), 0xfe}
	if got, ok := ParseMetadataName(document.String()); !ok || got != document || document.String() != "cluster/20260504T120006Z-00000000000000fe" {
		t.Errorf("%s parsed as %+v, %t", document, got, ok)
	}
	for _, bad := range []string{"", "log/", "log/a/b/c", want + "x", want + "+", want + "+0", want + "+17342", want + "+05", "base" + want[3:] + "+2", want[4:], strings.Replace(want, "0000017342", "17342", 1), strings.ToUpper(want)} {
		if got, ok := ParseName(bad); ok {
			t.Errorf("invalid name %q parsed as %+v", bad, got)
		}
	}
}

// TestContainedInPacks checks ContainedInPacks on the objects of two processes, some of which were merged
// into packs.
func TestContainedInPacks(t *testing.T) {
	name := func(process, number, numMerged uint64) Name {
		return Name{Kind: KindLog, ProcessID: process, SeqNum: number, NumEarlierMerged: numMerged}
	}
	names := []Name{
		name(1, 1, 0), name(1, 2, 0), name(1, 3, 0), name(1, 3, 1), name(1, 4, 0),
		name(2, 2, 0), name(1, 6, 4), name(1, 9, 1),
		{Kind: KindFullBackup, ProcessID: 1, SeqNum: 3},
	}
	if got, want := ContainedInPacks(names), []bool{false, true, true, true, true, false, false, false,
		false}; !slices.Equal(got, want) {
		t.Errorf("%v, want %v", got, want)
	}
}

func TestFullBackupHeader(t *testing.T) {
	want := FullBackupHeader{Buckets: []uint64{3, 9}, Ranges: []Range{
		{0, 255, boundaryAt(1), boundaryAt(5), 2}, {512, 1023, boundaryAt(2), boundaryAt(6), 1},
	}}
	open := func(header []byte) (FullBackupHeader, error) {
		object, _, err := testKey.Seal("base/a", fixedRand(), header, Blocks{[]int{1, 1, 1}, strings.NewReader("abc")})
		must(t, err)
		b, err := io.ReadAll(object)
		must(t, err)
		o, err := testKey.Open("base/a", readFrom(b))
		must(t, err)
		return o.FullBackupHeader()
	}
	if got, err := open(want.Append(nil)); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("%+v, %v", got, err)
	}
	backwards := FullBackupHeader{Ranges: []Range{{9, 8, 0, 0, 3}}}
	for i, bad := range [][]byte{nil, want.Append(nil)[1:], append(want.Append(nil), 0), backwards.Append(nil)} {
		if got, err := open(bad); !errors.As(err, new(*DamagedError)) {
			t.Errorf("%d: %+v, %v", i, got, err)
		}
	}
}

var rewrite = flag.Bool("rewrite", false, "rewrite the golden files (only for a new format)")

// TestGolden checks that objects in every past and present format remain readable.
func TestGolden(t *testing.T) {
	const name, file = "log/golden", "testdata/log-1.hex"
	items := []Item{{1, []byte("\x10key"), []byte("state")}, {2, []byte("\xf0other"), bytes.Repeat([]byte("again "), 100)}}
	if *rewrite {
		if err := os.WriteFile(file, []byte(hex.Dump(sealedLogObject(t, name, items))), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	dump, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	var object []byte
	for line := range strings.Lines(string(dump)) {
		digits, _, _ := strings.Cut(line, "|")
		for _, field := range strings.Fields(digits)[1:] {
			b, err := hex.DecodeString(field)
			if err != nil {
				t.Fatal(err)
			}
			object = append(object, b...)
		}
	}
	log, got, err := readLogObject(testKey, name, object)
	want := Segment{From: boundaryAt(6), End: boundaryAt(7), ProcessID: 99, BlockCounts: [NumSections]int{1: 1, 15: 1}}
	if err != nil || !reflect.DeepEqual(got, items) || !slices.Equal(log.Segments, []Segment{want}) {
		t.Errorf("%v, %+v, %v", got, log, err)
	}
}

// FuzzItems decodes correctly sealed objects with arbitrary contents, which anyone who has the key
// could create.
func FuzzItems(f *testing.F) {
	var packed bytes.Buffer
	var p BlockWriter
	if err := errors.Join(p.Begin(&packed), p.Add(makeItems(1, 10)[0]), p.End()); err != nil {
		f.Fatal(err)
	}
	f.Add(packed.Bytes(), LogHeader{Segments: []Segment{{BlockCounts: [NumSections]int{1}}}}.Append(nil))
	f.Fuzz(func(t *testing.T, block, header []byte) {
		object, _, err := testKey.Seal("a", fixedRand(), header, Blocks{[]int{len(block)}, bytes.NewReader(block)})
		if err != nil {
			t.Fatal(err)
		}
		b, err := io.ReadAll(object)
		if err != nil {
			t.Fatal(err)
		}
		log, _, err := readLogObject(testKey, "a", b)
		if err == nil && !bytes.Equal(log.Append(nil), header) {
			t.Errorf("%x was re-encoded as %x", header, log.Append(nil))
		}
	})
}

func BenchmarkPack(b *testing.B) {
	items := makeItems(1000, 2000)
	var p BlockWriter
	b.ReportAllocs()
	for b.Loop() {
		var packed bytes.Buffer
		must(b, p.Begin(&packed))
		for _, i := range items {
			must(b, p.Add(i))
		}
		must(b, p.End())
		object, _, err := testKey.Seal("a", fixedRand(), nil, Blocks{p.BlockSizes, &packed})
		if err != nil {
			b.Fatal(err)
		}
		if _, err := io.Copy(io.Discard, object); err != nil {
			b.Fatal(err)
		}
	}
	b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N*len(items)), "ns/item")
}
