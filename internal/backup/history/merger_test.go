package history

import (
	"bytes"
	"encoding/binary"
	"maps"
	"sync"
	"testing"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/test/fake/memarchive"
)

// A touch (an expiry update) in the log must apply to the matching version in the full backup. It
// must not resurrect a version that the full backup lacks, and must bring back a value that the backup's
// replica discarded.
func TestTouchOlderThanFullBackup(t *testing.T) {
	place := memarchive.New()
	w := &archiveWriter{t, place, 1, 11, 0, nil}
	kept, deleted := testWrite{1, "kept", withinSecond(0)}, testWrite{2, "deleted", withinSecond(0)}
	w.writeLogObject(0, boundaryAt(3), map[archive.Segment][]testWrite{segmentBetween(0, 3): {kept, deleted}})
	revived := testWrite{3, "revived", withinSecond(0)}
	discarded := revived.item()
	state, err := causal.DecodeState(discarded.State)
	must(t, err)
	state.Versions[0].ExpiresAt, state.Versions[0].ValueDiscarded = withinSecond(1), true
	discarded.State = causal.AppendState(nil, state)
	w.writeRangeItems(archive.Range{LastLeaf: 1<<16 - 1, LowWatermark: boundaryAt(2), End: boundaryAt(3)},
		kept.item(), discarded)

	var blocks bytes.Buffer
	var p archive.BlockWriter
	must(t, p.Begin(&blocks))
	for _, x := range []testWrite{kept, deleted, revived} {
		item := x.item()
		s, err := causal.DecodeState(item.State)
		must(t, err)
		s, _ = causal.Touch(s, nil, withinSecond(3), 0)
		item.State = causal.AppendState(nil, s)
		must(t, p.Add(item))
	}
	must(t, p.End())
	s := segmentBetween(3, 4)
	s.BlockCounts, s.ProcessID = p.BlockCounts, w.process
	log := archive.LogHeader{Frontier: s.End, ArchivedUntil: s.End, Segments: []archive.Segment{s}}
	name := archive.Name{
		Kind: archive.KindLog, Node: [16]byte{w.node}, ProcessID: w.process, SeqNum: 2, From: s.From, End: s.End,
	}
	w.sealAndUpload(name, log.Append(nil), p.BlockSizes, &blocks)

	for at, want := range map[int]map[string]causal.HLC{
		3: {"kept": 0}, 4: {"kept": withinSecond(3), "revived": withinSecond(3)},
	} {
		cut, err := mustReadHistory(t, place).PlanCut(t.Context(),
			Bucket{ID: 7, Created: boundaryAt(0) + 1}, boundaryAt(at), boundaryAt(0))
		must(t, err)
		var mu sync.Mutex
		var items [4]Merger
		must(t, cut.ForEachItem(t.Context(), func(key []byte, s causal.State) error {
			mu.Lock()
			defer mu.Unlock()
			s, err := causal.DecodeState(causal.AppendState(nil, s)) // as a restore does, which sorts on disk
			items[binary.BigEndian.Uint16(key)].Add(causal.Siblings, s)
			return err
		}))
		got := map[string]causal.HLC{}
		for i := range items {
			for _, v := range items[i].Take().Versions {
				if !v.Expired(0) {
					got[string(v.Value)] = v.Touched
				}
			}
		}
		if !maps.Equal(got, want) {
			t.Errorf("at second %d: got %v, want %v", at, got, want)
		}
	}
}
