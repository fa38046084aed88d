package maintenance

import (
	"bytes"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/history"
	"github.com/starling-db/starling/internal/backup/store"
	"github.com/starling-db/starling/test/long"
)

// These tests simulate a cluster that writes an archive. The simulation records every write, and so
// serves as an oracle for restores.
const (
	tick           = 2 * time.Hour
	folder         = "00112233445566778899aabbccddeeff"
	nodes          = 3
	keysPerBucket  = 6
	numTokenRanges = 4 // token ranges into which full backups are split
)

var (
	worldKey  = archive.Key{4, 2}
	startTime = time.Date(2026, 5, 4, 0, 0, 0, 0, time.UTC)
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// at returns the segment boundary at the end of a tick.
func at(ticks int) causal.HLC {
	return archive.BoundaryBefore(startTime.Add(time.Duration(ticks) * tick))
}

type write struct {
	bucket uint64
	key    string
	state  causal.State // one version
}

// writer is the archiving state of one simulated node.
type writer struct {
	id              [16]byte
	process, number uint64
	numFullBackups  uint64
	archived        causal.HLC
	pending         []logSegment
	unpacked        []archive.Name // log objects uploaded since the last pack
	parts           []logSegment
}

// logSegment is a log segment with its items.
type logSegment struct {
	archive.Segment
	items []archive.Item
}

type world struct {
	opened atomic.Uint32 // calls of open

	t       testing.TB
	rng     *rand.Rand
	memory  *faultyStore
	now     int // ticks
	nodes   []*writer
	writes  []write // in write order
	buckets []Bucket
	// The tick and the content of the latest cluster metadata upload.
	metadataTick int
	lastMetadata string
	inexactSpans []archive.Span // time ranges that the log cannot restore exactly
	packs        bool
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// newWorld returns a simulation that has run for the given number of ticks.
func newWorld(t testing.TB, seed uint64, ticks int) *world {
	w := &world{t: t, rng: rand.New(rand.NewPCG(seed, 1)), memory: newFaultyStore(), metadataTick: -1, packs: seed%3 > 0}
	for i := range nodes {
		w.nodes = append(w.nodes, &writer{id: [16]byte{byte(i + 1)}, process: w.rng.Uint64(), archived: at(0)})
	}
	object, size, err := worldKey.NewMarker(w)
	must(t, err)
	must(t, w.memory.store().Create(t.Context(), archive.MarkerName, object, size))
	for id := range uint64(2) { // one of them is older than the archive
		w.buckets = append(w.buckets, Bucket{ID: id + 1, Created: at(0).Next() - causal.HLC(1-id)*1e9, Dropped: causal.MaxHLC})
	}
	for key := range keysPerBucket {
		w.write(at(0)-causal.HLC(1000-key), 1, key)
	}
	for range ticks {
		w.advanceTick()
	}
	return w
}

// Read fills p with pseudorandom bytes.
func (w *world) Read(p []byte) (int, error) {
	for i := range p {
		p[i] = byte(w.rng.Uint32())
	}
	return len(p), nil
}

// advanceTick advances the simulation by one tick.
func (w *world) advanceTick() {
	w.now++
	w.memory.now = startTime.Add(time.Duration(w.now) * tick)
	from := len(w.writes)
	for range w.rng.IntN(6) {
		w.randomWrite()
	}
	w.changeBuckets()
	written := w.writes[from:]
	for i, n := range w.nodes {
		if w.rng.IntN(25) == 0 {
			w.crash(n, w.nodes[(i+1)%nodes])
		}
		var keys []write
		for _, o := range written {
			if int(o.key[0])%nodes == i {
				keys = append(keys, o)
			}
		}
		if len(keys) > 0 {
			n.pending = append(n.pending, w.newSegment(at(w.now-1), n.process, keys))
		}
		switch w.rng.IntN(8) {
		case 0: // the node postpones the upload
		case 1: // the response is lost, so the node retries later
			was := *n
			w.upload(n)
			*n = was
		default:
			w.upload(n)
		}
		if w.packs && w.rng.IntN(6) == 0 {
			w.writePack(n)
		}
	}
	for column := range numTokenRanges {
		if w.rng.IntN(7) == 0 {
			w.fullBackup(column)
		}
	}
}

func (w *world) randomWrite() {
	b := w.buckets[w.rng.IntN(len(w.buckets))]
	last := w.writes[len(w.writes)-1].state.Versions[0].Dot.HLC
	h := max(last, at(w.now-1)) + causal.HLC(1+w.rng.Uint64N(1e9))
	if b.Created < h && h < b.Dropped {
		w.write(h, b.ID, w.rng.IntN(keysPerBucket))
	}
}

func (w *world) write(h causal.HLC, bucket uint64, key int) {
	v := causal.Version{Dot: causal.Dot{Actor: 1, HLC: h}, Tombstone: w.rng.IntN(3) == 0}
	if !v.Tombstone {
		v.Value = fmt.Appendf(nil, "%d", len(w.writes))
	}
	// Each key starts with its token. Full backups split the token space into equal ranges.
	text := string(binary.BigEndian.AppendUint64(nil, uint64(key)<<61|uint64(key))) + "key"
	w.writes = append(w.writes, write{bucket, text, causal.State{Versions: []causal.Version{v}}})
}

// newSegment returns a log segment with the states of the given keys at the end of the current tick.
func (w *world) newSegment(from causal.HLC, process uint64, keys []write) logSegment {
	p := logSegment{Segment: archive.Segment{From: from, End: at(w.now), Process: process}}
	have := w.statesAt(at(w.now))
	seen := make(map[string]bool)
	for _, k := range keys {
		name := fmt.Sprint(k.bucket, k.key)
		if !seen[name] {
			p.items = append(p.items, archive.Item{Bucket: k.bucket, Key: []byte(k.key), State: causal.AppendState(nil, have[k.bucket][k.key])})
		}
		seen[name] = true
	}
	slices.SortStableFunc(p.items, func(a, b archive.Item) int { return archive.SectionOf(a.Key) - archive.SectionOf(b.Key) })
	return p
}

// statesAt returns the state of every item at time h, including tombstones and dropped buckets.
func (w *world) statesAt(h causal.HLC) map[uint64]map[string]causal.State {
	out := make(map[uint64]map[string]causal.State)
	for _, o := range w.writes {
		if o.state.Versions[0].Dot.HLC <= h {
			if out[o.bucket] == nil {
				out[o.bucket] = make(map[string]causal.State)
			}
			out[o.bucket][o.key] = o.state
		}
	}
	return out
}

// crash ends a node's process. Another node archives its unarchived writes, and its next process
// archives the later changes.
func (w *world) crash(n, other *writer) {
	other.pending = append(other.pending, n.pending...)
	w.upload(other)
	from := n.archived
	*n = writer{id: n.id, process: w.rng.Uint64(), archived: n.archived}
	var keys []write
	for _, o := range w.writes {
		if o.state.Versions[0].Dot.HLC > from {
			keys = append(keys, o)
		}
	}
	if len(keys) > 0 {
		n.pending = append(n.pending, w.newSegment(from, n.process, keys))
		w.inexactSpans = append(w.inexactSpans, archive.Span{From: from, End: at(w.now).Boundary()})
	}
	w.upload(n)
}

func (w *world) pack(parts []logSegment) (blocks archive.Blocks, sliced []archive.Segment) {
	var packed bytes.Buffer
	var p archive.Packer
	for _, s := range parts {
		must(w.t, p.Begin(&packed))
		for _, i := range s.items {
			must(w.t, p.Add(i))
		}
		must(w.t, p.End())
		s.BlockCounts = p.BlockCounts
		sliced, blocks.Sizes = append(sliced, s.Segment), append(blocks.Sizes, p.BlockSizes...)
	}
	blocks.Bytes = &packed
	return blocks, sliced
}

func (w *world) upload(n *writer) {
	name := archive.Name{Kind: archive.KindLog, Node: n.id, Process: n.process, Number: n.number + 1, From: n.archived, End: at(w.now)}
	for _, p := range n.pending {
		name.From = min(name.From, p.From)
	}
	w.createLog(name, n.pending)
	n.unpacked, n.parts = append(slices.Clone(n.unpacked), name), append(slices.Clone(n.parts), n.pending...)
	n.number, n.archived, n.pending = n.number+1, at(w.now), nil
}

// createLog uploads a log object with the given segments. Its header reports the node as archived
// up to name.End.
func (w *world) createLog(name archive.Name, parts []logSegment) {
	log := archive.LogHeader{Frontier: w.nodes[0].archived, ArchivedUntil: name.End}
	for _, o := range w.nodes {
		log.Frontier = min(log.Frontier, o.archived)
		log.Members = append(log.Members, archive.MemberProgress{Node: o.id, ArchivedUntil: o.archived})
	}
	var blocks archive.Blocks
	blocks, log.Segments = w.pack(parts)
	w.create(name.String(), log.Append(nil), blocks)
}

// writePack combines the log objects that a node has uploaded since its last pack.
func (w *world) writePack(n *writer) {
	if len(n.unpacked) < 2 {
		return
	}
	name := n.unpacked[len(n.unpacked)-1]
	for _, o := range n.unpacked {
		name.From = min(name.From, o.From)
	}
	name.NumEarlierMerged = uint64(len(n.unpacked) - 1)
	w.createLog(name, n.parts)
	n.unpacked, n.parts = nil, nil
}

func (w *world) create(name string, about []byte, blocks archive.Blocks) {
	if blocks.Bytes == nil {
		blocks.Bytes = strings.NewReader("")
	}
	object, size, err := worldKey.Seal(name, w, about, blocks)
	must(w.t, err)
	must(w.t, w.memory.store().Replace(w.t.Context(), folder+"/"+name, object, size)) // older nodes overwrite an object when they retry
}

// fullBackup uploads a full backup of one token range, and sometimes of the following ranges too.
func (w *world) fullBackup(column int) {
	n := w.nodes[w.rng.IntN(nodes)]
	var b archive.FullBackupHeader
	for _, bucket := range w.buckets {
		if bucket.Created <= at(w.now) && bucket.Dropped > at(w.now) {
			b.Buckets = append(b.Buckets, bucket.ID)
		}
	}
	name := archive.Name{Kind: archive.KindFullBackup, Node: n.id, Process: n.process, Number: n.numFullBackups + 1, From: causal.MaxHLC}
	var parts []logSegment
	for ; column < numTokenRanges; column++ {
		r := archive.Range{FirstLeaf: uint16(column * archive.NumLeaves / numTokenRanges),
			LastLeaf: uint16((column+1)*archive.NumLeaves/numTokenRanges - 1), End: at(w.now - w.rng.IntN(2))}
		r.LowWatermark = max(r.End-causal.HLC(w.rng.Int64N(int64(3*tick/time.Millisecond)<<16)), at(0))
		name.From, name.End = min(name.From, r.LowWatermark), max(name.End, r.End)
		copied := w.rangeSnapshot(b.Buckets, r)
		_, sliced := w.pack([]logSegment{copied})
		for _, n := range sliced[0].BlockCounts {
			r.NumBlocks += n
		}
		b.Ranges, parts = append(b.Ranges, r), append(parts, copied)
		if w.rng.IntN(2) == 0 {
			break
		}
	}
	blocks, _ := w.pack(parts)
	name.From = name.From.Next().Boundary()
	w.create(name.String(), b.Append(nil), blocks)
	n.numFullBackups++
}

// rangeSnapshot returns the items in r as of r.End. It omits tombstones at or below r's low watermark.
func (w *world) rangeSnapshot(buckets []uint64, r archive.Range) (p logSegment) {
	have := w.statesAt(r.End)
	for _, id := range buckets {
		for _, key := range slices.Sorted(maps.Keys(have[id])) {
			s := have[id][key]
			leaf := binary.BigEndian.Uint16([]byte(key))
			if leaf >= r.FirstLeaf && leaf <= r.LastLeaf &&
				(!s.Versions[0].Tombstone || s.Versions[0].Dot.HLC > r.LowWatermark) {
				p.items = append(p.items, archive.Item{Bucket: id, Key: []byte(key), State: causal.AppendState(nil, s)})
			}
		}
	}
	slices.SortStableFunc(p.items, func(a, b archive.Item) int { return archive.SectionOf(a.Key) - archive.SectionOf(b.Key) })
	return p
}

// changeBuckets randomly creates and drops buckets, and uploads the cluster metadata if it has
// changed.
func (w *world) changeBuckets() {
	inside := at(w.now) - causal.HLC(1+w.rng.Uint64N(1e9))
	if w.rng.IntN(12) == 0 {
		w.buckets = append(w.buckets, Bucket{ID: uint64(len(w.buckets) + 1), Created: inside, Dropped: causal.MaxHLC})
	}
	if i := w.rng.IntN(len(w.buckets)); w.rng.IntN(12) == 0 && i > 0 && w.buckets[i].Dropped == causal.MaxHLC && w.buckets[i].Created < inside {
		w.buckets[i].Dropped = inside
	}
	told := Metadata{Cluster: "shop", Archiving: true, ArchivingChangedAt: at(0), LogStart: at(0)}
	for _, b := range w.buckets {
		if b.Dropped > at(w.now-5) { // buckets dropped earlier are purged
			told.Buckets = append(told.Buckets, b)
		}
	}
	text, err := json.Marshal(told)
	must(w.t, err)
	if string(text) == w.lastMetadata {
		return
	}
	when := w.now - w.rng.IntN(2)
	if when <= w.metadataTick {
		when = w.now
	}
	w.metadataTick, w.lastMetadata = when, string(text)
	w.create(archive.MetadataName{At: at(when), Fingerprint: w.rng.Uint64()}.String(), text, archive.Blocks{})
}

func parseMetadata(document []byte) (t Metadata, err error) { return t, json.Unmarshal(document, &t) }

// open opens the archive in m for maintenance.
func (w *world) open(m *faultyStore) *Archive {
	w.t.Helper()
	var drawing sync.Mutex
	n := w.opened.Add(1) // each run of a command must generate distinct note names
	drawn := rand.NewChaCha8([32]byte{9, byte(n), byte(n >> 8), byte(n >> 16)})
	a, err := Open(w.t.Context(), Options{Store: m.store(), Key: worldKey, Now: func() time.Time { return m.now }, ParseMetadata: parseMetadata, Rand: readerFunc(func(p []byte) (int, error) {
		drawing.Lock()
		defer drawing.Unlock()
		return drawn.Read(p)
	})})
	must(w.t, err)
	a.batchSize = 20
	return a
}

type readerFunc func([]byte) (int, error)

func (f readerFunc) Read(p []byte) (int, error) { return f(p) }

// restoreAt returns the live values by bucket and key that a restore to h yields, using the same
// steps as a node.
func restoreAt(ctx context.Context, m *faultyStore, h causal.HLC) (map[string]string, error) {
	s := m.store().Sub(folder)
	past, err := history.Read(ctx, s, worldKey)
	if err != nil {
		return nil, err
	}
	names, err := past.MetadataNames(ctx, h)
	if err != nil {
		return nil, err
	}
	created, known := make(map[uint64]causal.HLC), make(map[uint64]bool)
	for _, n := range names[:min(2, len(names))] {
		b, err := past.ReadMetadata(ctx, n)
		if err != nil {
			return nil, err
		}
		told, err := parseMetadata(b)
		if err != nil {
			return nil, err
		}
		for _, b := range told.Buckets {
			if b.Created <= h && b.Dropped > h && !known[b.ID] {
				created[b.ID] = b.Created
			}
			known[b.ID] = true
		}
	}
	if h <= at(0) {
		return nil, history.ErrNotRestorable
	}
	until, vague, err := past.IsInexactAt(ctx, h)
	if err != nil {
		return nil, err
	}
	out := map[string]string{"buckets": fmt.Sprint(slices.Sorted(maps.Keys(created)))}
	if vague {
		out["vague"] = until.String()
	}
	for id, from := range created {
		if err := restoreBucketAt(ctx, past, history.Bucket{ID: id, Created: from}, h, out); err != nil {
			return nil, err
		}
	}
	return out, nil
}

func restoreBucketAt(ctx context.Context, past *history.History, b history.Bucket, h causal.HLC, out map[string]string) error {
	cut, err := past.PlanCut(ctx, b, h, at(0))
	if err != nil {
		return err
	}
	var mu sync.Mutex
	states := make(map[string]causal.State)
	err = cut.ForEachItem(ctx, func(key []byte, s causal.State) error {
		mu.Lock()
		defer mu.Unlock()
		states[string(key)] = causal.Merge(causal.LastWriteWins, states[string(key)], s)
		return nil
	})
	for key, s := range states {
		if len(s.Versions) == 1 && !s.Versions[0].Tombstone {
			out[fmt.Sprintf("%d/%x", b.ID, key)] = string(s.Versions[0].Value)
		}
	}
	return err
}

// expected returns the result that a restore to h must yield if the log is exact at that time.
func (w *world) expected(h causal.HLC) map[string]string {
	var ids []uint64
	out := make(map[string]string)
	have := w.statesAt(h)
	for _, b := range w.buckets {
		if b.Created > h || b.Dropped <= h {
			continue
		}
		ids = append(ids, b.ID)
		for key, s := range have[b.ID] {
			if !s.Versions[0].Tombstone {
				out[fmt.Sprintf("%d/%x", b.ID, key)] = string(s.Versions[0].Value)
			}
		}
	}
	out["buckets"] = fmt.Sprint(ids)
	return out
}

// sampleInterval is the interval, in ticks, at which restores are checked. Every day starts at such a tick.
const sampleInterval = 4

// restoreSampledTicks returns the result of a restore to the end of each sampled tick, indexed by tick. An
// entry is nil if its tick is not sampled or not restorable.
func (w *world) restoreSampledTicks(m *faultyStore) []map[string]string {
	w.t.Helper()
	out := make([]map[string]string, w.now+1)
	for i := 0; i < len(out); i += sampleInterval {
		got, err := restoreAt(w.t.Context(), m, at(i))
		if err != nil && !errors.Is(err, history.ErrNotRestorable) && !errors.Is(err, store.ErrNotFound) {
			w.t.Fatalf("restore to %s: %v", archive.FormatBoundary(at(i)), err)
		}
		out[i] = got
	}
	return out
}

// TestModelMatchesRestore compares restores with the recorded writes.
func TestModelMatchesRestore(t *testing.T) {
	for seed := range uint64(long.Rounds(40)) {
		w := newWorld(t, seed, 60)
		right := 0
		for i, got := range w.restoreSampledTicks(w.memory) {
			if got == nil || slices.ContainsFunc(w.inexactSpans, func(s archive.Span) bool { return s.From < at(i) && at(i) <= s.End }) {
				continue
			}
			if want := w.expected(at(i)); !maps.Equal(got, want) {
				t.Fatalf("seed %d, tick %d: %v, want %v", seed, i, got, want)
			}
			right++
		}
		if right < 20/sampleInterval {
			t.Errorf("seed %d: only %d of %d times can be restored", seed, right, w.now)
		}
	}
}
