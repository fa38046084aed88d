package history

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"iter"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/store"
)

// modelObject is an object of a modelStore.
type modelObject struct {
	log       *archive.LogHeader // or else payload is the header
	payload   []byte
	isDamaged bool
}

// modelStore is a read-only archive that encodes its objects on demand, so that it can hold very many. It counts
// requests as S3 would.
type modelStore struct {
	store.Backend
	t                  testing.TB
	objects            map[string]*modelObject
	names              []string // sorted by open
	numPages, numReads atomic.Int64

	mu          sync.Mutex
	blockWriter archive.BlockWriter
}

func (m *modelStore) open() *store.Store {
	m.names = slices.Sorted(maps.Keys(m.objects))
	return &store.Store{Backend: m}
}

// takeRequests returns the number of requests since the last call.
func (m *modelStore) takeRequests() int64 { return m.numPages.Swap(0) + m.numReads.Swap(0) }

func (m *modelStore) List(_ context.Context, prefix, after string) iter.Seq2[store.Entry, error] {
	return func(yield func(store.Entry, error) bool) {
		m.numPages.Add(1)
		first, _ := slices.BinarySearch(m.names, max(prefix, after+"\x00"))
		for i, name := range m.names[first:] {
			if !strings.HasPrefix(name, prefix) {
				return
			}
			if i > 0 && i%namesPerPage == 0 {
				m.numPages.Add(1)
			}
			if !yield(store.Entry{Name: name, Size: 100}, nil) {
				return
			}
		}
	}
}

func (m *modelStore) Read(_ context.Context, name string, from, size int64) (io.ReadCloser, error) {
	m.numReads.Add(1)
	o := m.objects[name]
	if o == nil {
		return nil, store.ErrNotFound
	}
	header, blocks := o.payload, archive.Blocks{Data: new(bytes.Buffer)}
	if o.log != nil {
		header, blocks = m.encodeLog(*o.log)
	}
	sealed, _, err := testKey.Seal(name, rand.NewChaCha8([32]byte{}), header, blocks)
	if err != nil {
		return nil, err
	}
	b, err := io.ReadAll(sealed)
	if o.isDamaged {
		b[5]++
	}
	return io.NopCloser(io.NewSectionReader(bytes.NewReader(b), from, size)), err
}

// encodeLog gives each segment that has a block one write, shortly before the segment's end.
func (m *modelStore) encodeLog(log archive.LogHeader) (header []byte, blocks archive.Blocks) {
	m.mu.Lock()
	defer m.mu.Unlock()
	var data bytes.Buffer
	for _, s := range log.Segments {
		if w := &m.blockWriter; s.BlockCounts[0] > 0 {
			must(m.t, w.Begin(&data))
			must(m.t, w.Add(testWrite{1, "value", s.End - 1000}.item()))
			must(m.t, w.End())
			blocks.Sizes = append(blocks.Sizes, w.BlockSizes...)
		}
	}
	blocks.Data = &data
	return log.Append(nil), blocks
}

// modelNode is the archiving state of one node of a modelCluster. Times are seconds.
type modelNode struct {
	id              [16]byte
	process, number uint64
	archived        int
	absentUntil     int  // the node uploads nothing before this time
	restarts        bool // it returns as a new process
	hasLeft         bool
	pack            archive.Name
	packSegments    []archive.Segment
	// owed holds the takeovers and rescans that the node has yet to archive.
	owed []owedSegment
}

type owedSegment struct{ from, due int }

// modelCluster writes the archive of a cluster whose nodes upload once per tick.
type modelCluster struct {
	*modelStore
	rng      *rand.Rand
	tick     int // seconds
	now      int
	nodes    []*modelNode
	metadata archive.MetadataName
	// isOldRelease omits the metadata from log headers.
	isOldRelease, writesPacks bool
	numBackups                uint64
}

func newModelCluster(t testing.TB, seed uint64, tick int) *modelCluster {
	c := &modelCluster{
		modelStore: &modelStore{t: t, objects: make(map[string]*modelObject)}, rng: rand.New(rand.NewPCG(seed, 2)),
		tick: tick, writesPacks: true,
	}
	for range 3 {
		c.addNode(0)
	}
	return c
}

func (c *modelCluster) addNode(logStart int) {
	id := [16]byte{byte(c.rng.Uint32()), byte(len(c.nodes))}
	c.nodes = append(c.nodes, &modelNode{id: id, process: c.rng.Uint64(), archived: logStart})
	c.changeMetadata()
}

func (c *modelCluster) changeMetadata() {
	c.metadata = archive.MetadataName{At: boundaryAt(c.now), Fingerprint: c.rng.Uint64()}
	c.objects[c.metadata.String()] = &modelObject{}
}

func (c *modelCluster) isLive(n *modelNode) bool { return !n.hasLeft && n.absentUntil <= c.now }

// run advances the cluster by some ticks.
func (c *modelCluster) run(ticks int) {
	for range ticks {
		c.now += c.tick
		for _, n := range c.nodes {
			if c.isLive(n) {
				c.upload(n)
			}
		}
	}
}

func (c *modelCluster) upload(n *modelNode) {
	if n.restarts {
		n.process, n.number, n.restarts, n.pack = c.rng.Uint64(), 0, false, archive.Name{}
	}
	reachingBack := func(from int, process uint64) archive.Segment {
		s := archive.Segment{From: boundaryAt(from), End: boundaryAt(c.now), ProcessID: process}
		if from < c.now-c.tick {
			s.BlockCounts[0] = 1
		}
		return s
	}
	log := &archive.LogHeader{Segments: []archive.Segment{reachingBack(n.archived, n.process)}}
	if n.number > 0 && n.archived < c.now-c.tick && c.rng.IntN(2) == 0 { // it was cut off, and its spool overflowed
		log.Segments[0].ProcessID, log.Segments[0].From = archive.OverflowProcessID, boundaryAt(n.archived-1)
		c.owe(n, n.archived)
	}
	n.owed = slices.DeleteFunc(n.owed, func(o owedSegment) bool {
		if o.due <= c.now {
			log.Segments = append(log.Segments, reachingBack(o.from, 1))
		}
		return o.due <= c.now
	})
	c.describeProgress(n, log)
	n.number, n.archived = n.number+1, c.now
	name := archive.Name{
		Kind: archive.KindLog, Node: n.id, ProcessID: n.process, SeqNum: n.number, From: causal.MaxHLC, End: boundaryAt(c.now),
	}
	for _, s := range log.Segments {
		name.From = min(name.From, s.From)
	}
	c.objects[name.String()] = &modelObject{log: log}
	c.addToPack(n, name, *log)
}

func (c *modelCluster) describeProgress(n *modelNode, log *archive.LogHeader) {
	log.ArchivedUntil, log.Frontier = boundaryAt(c.now), boundaryAt(n.archived)
	if !c.isOldRelease {
		log.Metadata = c.metadata
	}
	for _, m := range c.nodes {
		// Peers need two ticks to notice an absence, and learn of a return from its first upload.
		if m != n && (m.hasLeft || m.archived < c.now-2*c.tick || m.number == 0 || m.restarts && c.isLive(m)) {
			continue
		}
		progress := archive.MemberProgress{Node: m.id, ArchivedUntil: boundaryAt(m.archived)}
		log.Members, log.Frontier = append(log.Members, progress), min(log.Frontier, progress.ArchivedUntil)
		for _, o := range m.owed {
			log.Frontier = min(log.Frontier, boundaryAt(o.from))
		}
	}
}

func (c *modelCluster) addToPack(n *modelNode, name archive.Name, log archive.LogHeader) {
	if n.pack.SeqNum == 0 || name.From != n.pack.End {
		n.pack, n.packSegments = name, nil
	}
	name.From, name.NumEarlierMerged = n.pack.From, name.SeqNum-n.pack.FirstSeqNum()
	n.pack, n.packSegments = name, append(n.packSegments, log.Segments...)
	if c.now%600 == 0 {
		if log.Segments = n.packSegments; c.writesPacks && name.NumEarlierMerged > 0 {
			c.objects[name.String()] = &modelObject{log: &log}
		}
		n.pack = archive.Name{}
	}
}

// owe makes the other nodes archive everything since the given time, sometimes hours later.
func (c *modelCluster) owe(cause *modelNode, from int) {
	for _, n := range c.nodes {
		if n != cause {
			n.owed = append(n.owed, owedSegment{from, c.now + c.randomDuration()})
		}
	}
}

func (c *modelCluster) randomDuration() int {
	return c.tick * (1 + c.rng.IntN([]int{3, 3, 30, 400}[c.rng.IntN(4)]))
}

// fullBackup writes a full backup of the leaves from first through last.
func (c *modelCluster) fullBackup(first, last uint16, watermark int, isProvisional bool) {
	c.numBackups++
	r := archive.Range{FirstLeaf: first, LastLeaf: last, LowWatermark: boundaryAt(watermark), End: boundaryAt(c.now)}
	name := archive.Name{Kind: archive.KindFullBackup, SeqNum: c.numBackups, From: r.LowWatermark, End: r.End}
	if isProvisional {
		name.From, name.Provisional = r.End, true
	}
	header := archive.FullBackupHeader{Buckets: []uint64{7}, Ranges: []archive.Range{r}}
	c.objects[name.String()] = &modelObject{payload: header.Append(nil)}
}

// randomEvent changes the cluster.
func (c *modelCluster) randomEvent() {
	n := c.nodes[c.rng.IntN(len(c.nodes))]
	if !c.isLive(n) || n.number == 0 {
		return
	}
	switch c.rng.IntN(10) {
	case 0, 1, 2: // a crash
		n.absentUntil, n.restarts = c.now+c.randomDuration(), true
		c.owe(n, n.archived)
	case 3: // a disk rollback
		n.absentUntil, n.restarts, n.archived = c.now+c.randomDuration(), true, max(0, n.archived-c.randomDuration())
	case 4: // a network partition
		n.absentUntil = c.now + c.randomDuration()
		c.owe(n, n.archived)
	case 5: // up to release 0.5, a new node can date its log from the start
		c.addNode(c.now * min(1, c.rng.IntN(4)))
	case 6:
		if n.hasLeft = n != c.nodes[0]; c.rng.IntN(2) == 0 {
			c.changeMetadata()
		}
	case 7: // backups are disabled for a while, or go to another archive
		from := c.now
		c.now += c.randomDuration()
		for _, n := range c.nodes {
			if n.archived = c.now; from%(2*c.tick) == 0 {
				sw := archive.Switch{Node: n.id, Span: archive.Span{From: boundaryAt(from), End: boundaryAt(c.now)}}
				c.objects[testKey.SwitchName(sw)] = &modelObject{}
			}
		}
		c.changeMetadata()
	case 8:
		c.changeMetadata()
	case 9:
		c.fullBackup(0, archive.NumLeaves-1, max(0, c.now-c.randomDuration()), true)
	}
}

// deleteLogs deletes the matching log objects.
func (c *modelCluster) deleteLogs(match func(archive.Name) bool) {
	maps.DeleteFunc(c.objects, func(text string, _ *modelObject) bool {
		n, ok := archive.ParseName(text)
		return ok && n.Kind == archive.KindLog && match(n)
	})
}

// randomLoss deletes or damages objects.
func (c *modelCluster) randomLoss() {
	c.open()
	text := c.names[c.rng.IntN(len(c.names))]
	victim, _ := archive.ParseName(text)
	until := shifted(victim.End, 0) + causal.NewHLC(int64(c.randomDuration())*1000, 0)
	switch c.rng.IntN(10) {
	case 0:
		delete(c.objects, text)
	case 1:
		c.objects[text].isDamaged = true
	case 2:
		c.deleteLogs(func(n archive.Name) bool { return n.Node == victim.Node && victim.End <= n.End && n.End <= until })
	case 3:
		c.deleteLogs(func(n archive.Name) bool { return n.ProcessID == victim.ProcessID && victim.End <= n.End })
	case 4:
		c.deleteLogs(func(n archive.Name) bool { return n.Node == victim.Node && victim.End <= n.End })
	case 5:
		c.deleteLogs(func(n archive.Name) bool { return n.ProcessID == victim.ProcessID })
	case 6:
		c.deleteLogs(func(n archive.Name) bool { return n.Node == victim.Node })
	case 7: // the names of full backups sort first
		c.objects[c.names[c.rng.Uint64N(c.numBackups)]].isDamaged = true
	case 8:
		first, _ := slices.BinarySearch(c.names, archive.MetadataPrefix)
		end, _ := slices.BinarySearch(c.names, pastFolder(archive.MetadataPrefix))
		delete(c.objects, c.names[first+c.rng.IntN(max(end-first, 1))])
	case 9:
		c.prune(victim.End, until)
	}
}

// prune deletes the log of (from, end], and the originals of earlier packs.
func (c *modelCluster) prune(from, end causal.HLC) {
	var logs []archive.Name
	for _, text := range c.names {
		if n, ok := archive.ParseName(text); ok && n.Kind == archive.KindLog {
			logs = append(logs, n)
		}
	}
	for i, isPacked := range archive.ContainedInPacks(logs) {
		if n := logs[i]; isPacked && n.End <= end || from <= n.From && n.End <= end {
			delete(c.objects, n.String())
		}
	}
	kept := archive.AllTime.Subtract(archive.Spans{{From: from, End: end.Next().Boundary()}})
	name := fmt.Sprintf("%s%016d", archive.CoveragePrefix, c.rng.Uint32())
	c.objects[name] = &modelObject{payload: archive.AppendCoverage(nil, kept)}
}

// newRandomArchive returns a cluster that has run for about half a day.
func newRandomArchive(t testing.TB, seed uint64) *modelCluster {
	c := newModelCluster(t, seed, 30)
	c.isOldRelease, c.writesPacks = seed%7 == 0, seed%3 > 0
	eventPercent := []int{5, 15, 40}[c.rng.IntN(3)]
	for range 24 {
		c.run(1 + c.rng.IntN(120))
		if c.rng.IntN(100) < eventPercent {
			c.randomEvent()
		}
		c.run(1)
		if c.fullBackup(0, 999, max(0, c.now-c.tick*c.rng.IntN(10)), false); c.rng.IntN(3) > 0 {
			c.fullBackup(1000, archive.NumLeaves-1, c.now-c.tick, false)
		}
	}
	for range c.rng.IntN(3) {
		c.randomLoss()
	}
	return c
}
