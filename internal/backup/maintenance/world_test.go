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
	"runtime/debug"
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
	tickDuration   = 2 * time.Hour
	clusterFolder  = "00112233445566778899aabbccddeeff"
	numNodes       = 3
	keysPerBucket  = 6
	numTokenRanges = 4 // token ranges into which full backups are split
)

var (
	testKey   = archive.Key{4, 2}
	startTime = time.Date(2026, 5, 4, 0, 0, 0, 0, time.UTC)
)

func TestMain(m *testing.M) {
	// Each restore plan allocates a megabyte, and the live heap is not much larger. At the default,
	// the runtime collects garbage and returns pages to the kernel after every few plans.
	debug.SetGCPercent(800)
	goleak.VerifyTestMain(m)
}

// tickEnd returns the segment boundary at the end of a tick.
func tickEnd(ticks int) causal.HLC {
	return archive.BoundaryBefore(startTime.Add(time.Duration(ticks) * tickDuration))
}

type recordedWrite struct {
	bucket uint64
	key    string
	state  causal.State // one version
}

// simNode is the archiving state of one simulated node.
type simNode struct {
	id                     [16]byte
	process, lastLogNumber uint64
	numFullBackups         uint64
	archivedUntil          causal.HLC
	pendingSegments        []logSegment
	logsSincePack          []archive.Name // log objects uploaded since the last pack
	segmentsSincePack      []logSegment
}

// logSegment is a log segment with its items.
type logSegment struct {
	archive.Segment
	items []archive.Item
}

type clusterSim struct {
	numOpens atomic.Uint32 // calls of open

	t           testing.TB
	rng         *rand.Rand
	backend     *faultyStore
	currentTick int // ticks
	nodes       []*simNode
	writes      []recordedWrite // in write order
	buckets     []Bucket
	// The tick and the content of the latest cluster metadata upload.
	metadataTick int
	lastMetadata string
	inexactSpans []archive.Span // time ranges that the log cannot restore exactly
	writesPacks  bool
	// outageStart, if not 0, is where the low watermarks have stopped. Full backups are then provisional.
	outageStart causal.HLC
	blockWriter archive.BlockWriter // reused, because its compressor is costly to create
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// newClusterSim returns a simulation that has run for the given number of ticks.
func newClusterSim(t testing.TB, seed uint64, ticks int) *clusterSim {
	w := &clusterSim{
		t: t, rng: rand.New(rand.NewPCG(seed, 1)), backend: newFaultyStore(), metadataTick: -1, writesPacks: seed%3 > 0,
	}
	for i := range numNodes {
		w.nodes = append(w.nodes, &simNode{
			id: [16]byte{byte(i + 1)}, process: w.rng.Uint64(), archivedUntil: tickEnd(0),
		})
	}
	object, size, err := testKey.NewMarker(w)
	must(t, err)
	must(t, w.backend.store().Create(t.Context(), archive.MarkerName, object, size))
	for id := range uint64(2) { // one of them is older than the archive
		w.buckets = append(w.buckets, Bucket{
			ID: id + 1, CreatedAt: tickEnd(0).Next() - causal.HLC(1-id)*1e9, DroppedAt: causal.MaxHLC,
		})
	}
	for key := range keysPerBucket {
		w.write(tickEnd(0)-causal.HLC(1000-key), 1, key)
	}
	for range ticks {
		w.advanceTick()
	}
	return w
}

// Read fills p with pseudorandom bytes.
func (w *clusterSim) Read(p []byte) (int, error) {
	for i := range p {
		p[i] = byte(w.rng.Uint32())
	}
	return len(p), nil
}

// advanceTick advances the simulation by one tick.
func (w *clusterSim) advanceTick() {
	w.currentTick++
	w.backend.now = startTime.Add(time.Duration(w.currentTick) * tickDuration)
	from := len(w.writes)
	for range w.rng.IntN(6) {
		w.randomWrite()
	}
	w.changeBuckets()
	written := w.writes[from:]
	for i, n := range w.nodes {
		if w.rng.IntN(25) == 0 {
			w.crashAndRestart(n, w.nodes[(i+1)%numNodes])
		}
		var keys []recordedWrite
		for _, o := range written {
			if int(o.key[0])%numNodes == i {
				keys = append(keys, o)
			}
		}
		if len(keys) > 0 {
			n.pendingSegments = append(n.pendingSegments, w.newSegment(tickEnd(w.currentTick-1), n.process, keys))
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
		if w.writesPacks && w.rng.IntN(6) == 0 {
			w.writePack(n)
		}
	}
	for tokenRange := range numTokenRanges {
		if w.rng.IntN(7) == 0 {
			w.uploadFullBackup(tokenRange)
		}
	}
}

func (w *clusterSim) randomWrite() {
	b := w.buckets[w.rng.IntN(len(w.buckets))]
	last := w.writes[len(w.writes)-1].state.Versions[0].Dot.HLC
	h := max(last, tickEnd(w.currentTick-1)) + causal.HLC(1+w.rng.Uint64N(1e9))
	if b.CreatedAt < h && h < b.DroppedAt {
		w.write(h, b.ID, w.rng.IntN(keysPerBucket))
	}
}

func (w *clusterSim) write(h causal.HLC, bucket uint64, key int) {
	v := causal.Version{Dot: causal.Dot{Actor: 1, HLC: h}, Tombstone: w.rng.IntN(3) == 0}
	if !v.Tombstone {
		v.Value = fmt.Appendf(nil, "%d", len(w.writes))
	}
	// Each key starts with its token. Full backups split the token space into equal ranges.
	text := string(binary.BigEndian.AppendUint64(nil, uint64(key)<<61|uint64(key))) + "key"
	w.writes = append(w.writes, recordedWrite{bucket, text, causal.State{Versions: []causal.Version{v}}})
}

// newSegment returns a log segment with the states of the given keys at the end of the current tick.
func (w *clusterSim) newSegment(from causal.HLC, process uint64, keys []recordedWrite) logSegment {
	p := logSegment{Segment: archive.Segment{From: from, End: tickEnd(w.currentTick), ProcessID: process}}
	have := w.statesAt(tickEnd(w.currentTick))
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
func (w *clusterSim) statesAt(h causal.HLC) map[uint64]map[string]causal.State {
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

// crashAndRestart ends a node's process. Another node archives its unarchived writes, and its next process
// archives the later changes.
func (w *clusterSim) crashAndRestart(n, takeoverNode *simNode) {
	takeoverNode.pendingSegments = append(takeoverNode.pendingSegments, n.pendingSegments...)
	w.upload(takeoverNode)
	from := n.archivedUntil
	*n = simNode{id: n.id, process: w.rng.Uint64(), archivedUntil: n.archivedUntil}
	var keys []recordedWrite
	for _, o := range w.writes {
		if o.state.Versions[0].Dot.HLC > from {
			keys = append(keys, o)
		}
	}
	if len(keys) > 0 {
		n.pendingSegments = append(n.pendingSegments, w.newSegment(from, n.process, keys))
		w.inexactSpans = append(w.inexactSpans, archive.Span{From: from, End: tickEnd(w.currentTick).Boundary()})
	}
	w.upload(n)
}

func (w *clusterSim) encodeSegments(parts []logSegment) (blocks archive.Blocks, segments []archive.Segment) {
	var packed bytes.Buffer
	p := &w.blockWriter
	for _, s := range parts {
		must(w.t, p.Begin(&packed))
		for _, i := range s.items {
			must(w.t, p.Add(i))
		}
		must(w.t, p.End())
		s.BlockCounts = p.BlockCounts
		segments, blocks.Sizes = append(segments, s.Segment), append(blocks.Sizes, p.BlockSizes...)
	}
	blocks.Data = &packed
	return blocks, segments
}

func (w *clusterSim) upload(n *simNode) {
	name := archive.Name{
		Kind: archive.KindLog, Node: n.id, ProcessID: n.process, SeqNum: n.lastLogNumber + 1,
		From: n.archivedUntil, End: tickEnd(w.currentTick),
	}
	for _, p := range n.pendingSegments {
		name.From = min(name.From, p.From)
	}
	w.createLog(name, n.pendingSegments)
	n.logsSincePack, n.segmentsSincePack = append(slices.Clone(n.logsSincePack), name),
		append(slices.Clone(n.segmentsSincePack), n.pendingSegments...)
	n.lastLogNumber, n.archivedUntil, n.pendingSegments = n.lastLogNumber+1, tickEnd(w.currentTick), nil
}

// createLog uploads a log object with the given segments. Its header reports the node as archived
// up to name.End.
func (w *clusterSim) createLog(name archive.Name, parts []logSegment) {
	log := archive.LogHeader{Frontier: w.nodes[0].archivedUntil, ArchivedUntil: name.End}
	for _, o := range w.nodes {
		log.Frontier = min(log.Frontier, o.archivedUntil)
		log.Members = append(log.Members, archive.MemberProgress{Node: o.id, ArchivedUntil: o.archivedUntil})
	}
	var blocks archive.Blocks
	blocks, log.Segments = w.encodeSegments(parts)
	w.createObject(name.String(), log.Append(nil), blocks)
}

// writePack combines the log objects that a node has uploaded since its last pack.
func (w *clusterSim) writePack(n *simNode) {
	if len(n.logsSincePack) < 2 {
		return
	}
	name := n.logsSincePack[len(n.logsSincePack)-1]
	for _, o := range n.logsSincePack {
		name.From = min(name.From, o.From)
	}
	name.NumEarlierMerged = uint64(len(n.logsSincePack) - 1)
	w.createLog(name, n.segmentsSincePack)
	n.logsSincePack, n.segmentsSincePack = nil, nil
}

func (w *clusterSim) createObject(name string, header []byte, blocks archive.Blocks) {
	if blocks.Data == nil {
		blocks.Data = strings.NewReader("")
	}
	object, size, err := testKey.Seal(name, w, header, blocks)
	must(w.t, err)
	// Older nodes overwrite an object when they retry.
	must(w.t, w.backend.store().Replace(w.t.Context(), clusterFolder+"/"+name, object, size))
}

// uploadFullBackup uploads a full backup of one token range, and sometimes of the following ranges
// too.
func (w *clusterSim) uploadFullBackup(tokenRange int) {
	n := w.nodes[w.rng.IntN(numNodes)]
	var b archive.FullBackupHeader
	for _, bucket := range w.buckets {
		if bucket.CreatedAt <= tickEnd(w.currentTick) && bucket.DroppedAt > tickEnd(w.currentTick) {
			b.Buckets = append(b.Buckets, bucket.ID)
		}
	}
	name := archive.Name{
		Kind: archive.KindFullBackup, Node: n.id, ProcessID: n.process,
		SeqNum: n.numFullBackups + 1, From: causal.MaxHLC,
	}
	var parts []logSegment
	for ; tokenRange < numTokenRanges; tokenRange++ {
		r := archive.Range{FirstLeaf: uint16(tokenRange * archive.NumLeaves / numTokenRanges),
			LastLeaf: uint16((tokenRange+1)*archive.NumLeaves/numTokenRanges - 1),
			End:      tickEnd(w.currentTick - w.rng.IntN(2))}
		r.LowWatermark = max(r.End-causal.HLC(w.rng.Int64N(int64(3*tickDuration/time.Millisecond)<<16)), tickEnd(0))
		name.From, name.End = min(name.From, r.LowWatermark), max(name.End, r.End)
		if name.Provisional = w.outageStart > 0; name.Provisional {
			r.LowWatermark = min(r.LowWatermark, w.outageStart)
		}
		copied := w.rangeSnapshot(b.Buckets, r)
		_, segments := w.encodeSegments([]logSegment{copied})
		for _, n := range segments[0].BlockCounts {
			r.NumBlocks += n
		}
		b.Ranges, parts = append(b.Ranges, r), append(parts, copied)
		if w.rng.IntN(2) == 0 {
			break
		}
	}
	blocks, _ := w.encodeSegments(parts)
	name.From = name.From.Next().Boundary()
	w.createObject(name.String(), b.Append(nil), blocks)
	n.numFullBackups++
}

// rangeSnapshot returns the items in r as of r.End. It omits tombstones at or below r's low watermark.
func (w *clusterSim) rangeSnapshot(buckets []uint64, r archive.Range) (p logSegment) {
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
func (w *clusterSim) changeBuckets() {
	inside := tickEnd(w.currentTick) - causal.HLC(1+w.rng.Uint64N(1e9))
	if w.rng.IntN(12) == 0 {
		w.buckets = append(w.buckets, Bucket{
			ID: uint64(len(w.buckets) + 1), CreatedAt: inside, DroppedAt: causal.MaxHLC,
		})
	}
	if i := w.rng.IntN(len(w.buckets)); w.rng.IntN(12) == 0 && i > 0 &&
		w.buckets[i].DroppedAt == causal.MaxHLC && w.buckets[i].CreatedAt < inside {
		w.buckets[i].DroppedAt = inside
	}
	meta := Metadata{Cluster: "shop", ArchivingEnabled: true, ArchivingChangedAt: tickEnd(0), LogStart: tickEnd(0)}
	for _, b := range w.buckets {
		if b.DroppedAt > tickEnd(w.currentTick-5) { // buckets dropped earlier are purged
			meta.Buckets = append(meta.Buckets, b)
		}
	}
	text, err := json.Marshal(meta)
	must(w.t, err)
	if string(text) == w.lastMetadata {
		return
	}
	when := w.currentTick - w.rng.IntN(2)
	if when <= w.metadataTick {
		when = w.currentTick
	}
	w.metadataTick, w.lastMetadata = when, string(text)
	w.createObject(archive.MetadataName{At: tickEnd(when), Fingerprint: w.rng.Uint64()}.String(),
		text, archive.Blocks{})
}

func parseMetadata(document []byte) (t Metadata, err error) { return t, json.Unmarshal(document, &t) }

// openArchive opens the archive in m for maintenance.
func (w *clusterSim) openArchive(m *faultyStore) *Archive {
	w.t.Helper()
	var randMu sync.Mutex
	n := w.numOpens.Add(1) // each run of a command must generate distinct note names
	random := rand.NewChaCha8([32]byte{9, byte(n), byte(n >> 8), byte(n >> 16)})
	a, err := Open(w.t.Context(), Options{
		Store: m.store(), Key: testKey, Now: func() time.Time { return m.now }, ParseMetadata: parseMetadata,
		Rand: readerFunc(func(p []byte) (int, error) {
			randMu.Lock()
			defer randMu.Unlock()
			return random.Read(p)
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
	s := m.store().Sub(clusterFolder)
	hist, err := history.Read(ctx, s, testKey)
	if err != nil {
		return nil, err
	}
	names, err := hist.MetadataNames(ctx, h)
	if err != nil {
		return nil, err
	}
	existing, known := make(map[uint64]history.Bucket), make(map[uint64]bool)
	for _, n := range names[:min(2, len(names))] {
		b, err := hist.ReadMetadata(ctx, n)
		if err != nil {
			return nil, err
		}
		meta, err := parseMetadata(b)
		if err != nil {
			return nil, err
		}
		for _, b := range meta.Buckets {
			if b.CreatedAt <= h && b.DroppedAt > h && !known[b.ID] {
				existing[b.ID] = history.Bucket{ID: b.ID, Created: b.CreatedAt, RestoreStartedAt: b.RestoreStartedAt}
			}
			known[b.ID] = true
		}
	}
	if h <= tickEnd(0) {
		return nil, history.ErrNotRestorable
	}
	until, inexact, err := hist.IsInexactAt(ctx, h)
	if err != nil {
		return nil, err
	}
	out := map[string]string{"buckets": fmt.Sprint(slices.Sorted(maps.Keys(existing)))}
	if inexact {
		out["vague"] = until.String()
	}
	for _, b := range existing {
		if err := restoreBucketAt(ctx, hist, b, h, out); err != nil {
			return nil, err
		}
	}
	return out, nil
}

func restoreBucketAt(
	ctx context.Context, hist *history.History, b history.Bucket, h causal.HLC, out map[string]string,
) error {
	cut, err := hist.PlanCut(ctx, b, h, tickEnd(0))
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

// expectedValuesAt returns the result that a restore to h must yield if the log is exact at that
// time.
func (w *clusterSim) expectedValuesAt(h causal.HLC) map[string]string {
	var ids []uint64
	out := make(map[string]string)
	have := w.statesAt(h)
	for _, b := range w.buckets {
		if b.CreatedAt > h || b.DroppedAt <= h {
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
func (w *clusterSim) restoreSampledTicks(m *faultyStore) []map[string]string {
	w.t.Helper()
	out := make([]map[string]string, w.currentTick+1)
	for i := 0; i < len(out); i += sampleInterval {
		got, err := restoreAt(w.t.Context(), m, tickEnd(i))
		if err != nil && !errors.Is(err, history.ErrNotRestorable) && !errors.Is(err, store.ErrNotFound) {
			w.t.Fatalf("restore to %s: %v", archive.FormatBoundary(tickEnd(i)), err)
		}
		out[i] = got
	}
	return out
}

// TestModelMatchesRestore compares restores with the recorded writes.
func TestModelMatchesRestore(t *testing.T) {
	for seed := range uint64(long.Rounds(40)) {
		w := newClusterSim(t, seed, 60)
		numVerified := 0
		for i, got := range w.restoreSampledTicks(w.backend) {
			if got == nil ||
				slices.ContainsFunc(w.inexactSpans, func(s archive.Span) bool {
					return s.From < tickEnd(i) && tickEnd(i) <= s.End
				}) {
				continue
			}
			if want := w.expectedValuesAt(tickEnd(i)); !maps.Equal(got, want) {
				t.Fatalf("seed %d, tick %d: %v, want %v", seed, i, got, want)
			}
			numVerified++
		}
		if numVerified < 20/sampleInterval {
			t.Errorf("seed %d: only %d of %d times can be restored", seed, numVerified, w.currentTick)
		}
	}
}
