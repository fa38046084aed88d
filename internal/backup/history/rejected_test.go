package history

import (
	"bytes"
	"sync"
	"testing"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/test/fake/memarchive"
)

// requestIDAt returns a request ID with the given timestamp.
func requestIDAt(t *testing.T, at causal.HLC) causal.RequestID {
	id, err := causal.NewRequestID(at.Millis(), bytes.NewReader(bytes.Repeat([]byte{1}, 16)))
	must(t, err)
	return id
}

// packState writes the blocks of one state of a linearizable item in bucket 7.
func packState(t *testing.T, s causal.State) (*archive.BlockWriter, *bytes.Buffer) {
	p, blocks := new(archive.BlockWriter), new(bytes.Buffer)
	must(t, p.Begin(blocks))
	rangeKey := append(make([]byte, 8), "key"...)
	must(t, p.Add(archive.Item{Bucket: 7, Key: rangeKey, State: causal.AppendState(nil, s)}))
	must(t, p.End())
	return p, blocks
}

// writeStateToLog writes a log object that contains s and covers the second of s's ballot timestamp.
func (w *archiveWriter) writeStateToLog(t *testing.T, s causal.State) {
	w.writeStateToSegment(t, s, causal.HLC(s.Ballot().Number).Boundary())
}

func (w *archiveWriter) writeStateToSegment(t *testing.T, s causal.State, from causal.HLC) {
	end := causal.NewHLC(from.Millis()+1001, 0).Boundary()
	p, blocks := packState(t, s)
	w.lastObjectNumber++
	l := archive.LogHeader{Frontier: boundaryAt(100), ArchivedUntil: boundaryAt(100)}
	l.Segments = []archive.Segment{{From: from, End: end, ProcessID: w.process, BlockCounts: p.BlockCounts}}
	name := archive.Name{
		Kind: archive.KindLog, Node: [16]byte{w.node}, ProcessID: w.process, SeqNum: w.lastObjectNumber,
		From: min(from, w.lastLogEnd()), End: end,
	}
	w.sealAndUpload(name, l.Append(nil), p.BlockSizes, blocks)
}

// writeStateToBackup writes a full backup with one state. The backup ends at second 5, and its low
// watermark is second 3.
func (w *archiveWriter) writeStateToBackup(t *testing.T, s causal.State) {
	p, blocks := packState(t, s)
	r := archive.Range{LastLeaf: archive.NumLeaves - 1, LowWatermark: boundaryAt(3), End: boundaryAt(5),
		NumBlocks: len(p.BlockSizes)}
	name := archive.Name{
		Kind: archive.KindFullBackup, Node: [16]byte{w.node}, ProcessID: w.process,
		SeqNum: 1, From: r.LowWatermark, End: r.End,
	}
	w.sealAndUpload(name, archive.FullBackupHeader{Buckets: []uint64{7}, Ranges: []archive.Range{r}}.Append(nil),
		p.BlockSizes, blocks)
}

func TestCutOmitsRejectedProposals(t *testing.T) {
	ballot := func(n int) causal.Ballot { return causal.Ballot{Number: uint64(withinSecond(n)), Actor: 1} }
	put := func(on causal.State, n int, value string) causal.State {
		w := causal.Write{RequestID: requestIDAt(t, withinSecond(n)), Value: []byte(value)}
		return causal.ApplyRegisterWrite(on, causal.Dot{Actor: 1, HLC: withinSecond(n)}, w, 0).WithBallot(ballot(n))
	}
	// refuse returns a state that records, at second n, the rejection of the write from second 4.
	refuse := func(on causal.State, n int) causal.State {
		return causal.RecordRejection(on, causal.Dot{Actor: 1, HLC: withinSecond(n)}, requestIDAt(t, withinSecond(4))).WithBallot(ballot(n))
	}
	var none causal.State
	first := put(none, 1, "first")
	proposal := put(first, 4, "proposal")
	rival := put(first, 8, "rival")
	type states = []causal.State
	for name, c := range map[string]struct {
		base  causal.State
		log   states
		early states // in the segment that ends at the low watermark
		want  string // at second 7
	}{
		"never rejected":         {log: states{first, proposal, put(proposal, 8, "next")}, want: "proposal"},
		"rejected after the cut": {log: states{first, proposal, rival, refuse(rival, 9)}, want: "first"},
		"rejected near the end of the retry window": {
			log: states{first, proposal, rival, refuse(rival, 63)}, want: "first",
		},
		"rejected creation": {log: states{put(none, 4, "proposal"), refuse(put(none, 8, "rival"), 9)}},
		"rejected part of a batch": {
			log: states{first, put(proposal, 5, "batch"), rival, refuse(rival, 9)}, want: "first",
		},
		"the rejection has a dot below the low watermark": {base: first, log: states{proposal, refuse(first, 6)}, want: "first"},
		"the full backup has the proposal": {
			base: put(none, 4, "proposal"), log: states{refuse(first, 9)}, want: "first",
		},
		"the rejection's ballot is later than its segment": {
			base: put(first, 2, "proposal"), want: "first",
			early: states{causal.RecordRejection(first, causal.Dot{}, requestIDAt(t, withinSecond(2))).WithBallot(ballot(3))},
		},
		"the log lacks the predecessor": {log: states{proposal, refuse(first, 9)}, want: "first"},
	} {
		t.Run(name, func(t *testing.T) {
			w := &archiveWriter{t: t, backend: memarchive.New(), node: 1, process: 1}
			if len(c.base.Versions) > 0 {
				w.writeStateToBackup(t, c.base)
			}
			for _, s := range c.early {
				w.writeStateToSegment(t, s, boundaryAt(2))
			}
			for _, s := range c.log {
				w.writeStateToLog(t, s)
			}
			h, err := Read(t.Context(), w.backend.Store(), testKey)
			must(t, err)
			cut, err := h.PlanCut(t.Context(), Bucket{ID: 7, Created: withinSecond(0), Linearizable: true},
				boundaryAt(7), boundaryAt(0))
			must(t, err)
			var mu sync.Mutex
			var item Merger
			must(t, cut.ForEachItem(t.Context(), func(_ []byte, s causal.State) error {
				mu.Lock()
				defer mu.Unlock()
				item.Add(causal.Linear, s)
				return nil
			}))
			got := ""
			for _, v := range item.Take().Versions {
				got = string(v.Value)
			}
			if got != c.want {
				t.Errorf("the cut has %q, want %q", got, c.want)
			}
		})
	}
}

// TestCutOfTransactionalItem checks the state at second 7 if a write of second 4 is rejected later.
func TestCutOfTransactionalItem(t *testing.T) {
	dot := func(n int) causal.Dot { return causal.Dot{Actor: 1, HLC: withinSecond(n)} }
	at := func(n int, s causal.State) causal.State {
		return s.WithBallot(causal.Ballot{Number: uint64(withinSecond(n)), Actor: 1})
	}
	put := func(s causal.State, n int) causal.State {
		return at(n, causal.ApplyRegisterWrite(s, dot(n), causal.Write{RequestID: requestIDAt(t, withinSecond(n))}, 0))
	}
	lock := func(s causal.State, n int) causal.State {
		return at(n, causal.AcquireLock(s, dot(n), &causal.Lock{Attempt: requestIDAt(t, withinSecond(n)), Pending: &causal.PendingWrite{}}))
	}
	transact := func(s causal.State, n int) causal.State { return causal.ApplyLock(lock(s, n), dot(n)) }
	reject := func(s causal.State) causal.State {
		return at(10, causal.RecordRejection(s, dot(10), requestIDAt(t, withinSecond(4))))
	}
	first, expiring := put(causal.State{}, 1), put(causal.State{}, 1)
	expiring.Versions[0].ExpiresAt = withinSecond(9)
	type states = []causal.State
	for name, c := range map[string]struct {
		log           states
		locked, later bool
	}{
		"an unlock shares the rejected proposal": {
			log: states{lock(first, 2), put(transact(first, 2), 4), reject(transact(transact(first, 2), 8))}, locked: true,
		},
		"replaced by a plain write":     {log: states{put(first, 4), reject(put(first, 8))}, later: true},
		"replaced by its predecessor":   {log: states{put(first, 4), reject(first)}},
		"the log has the predecessor":   {log: states{first, put(first, 4), reject(put(first, 8))}},
		"the predecessor has expired":   {log: states{put(expiring, 4), reject(expiring)}, later: true},
		"replaced by a transaction":     {log: states{put(first, 4), reject(transact(first, 8))}, later: true},
		"a write hides the transaction": {log: states{put(first, 4), reject(put(transact(first, 8), 9))}, later: true},
	} {
		t.Run(name, func(t *testing.T) {
			w := &archiveWriter{t: t, backend: memarchive.New(), node: 1, process: 1}
			for _, s := range c.log {
				w.writeStateToLog(t, s)
			}
			h, err := Read(t.Context(), w.backend.Store(), testKey)
			must(t, err)
			cut, err := h.PlanCut(t.Context(), Bucket{ID: 7, Created: withinSecond(0), Linearizable: true},
				boundaryAt(7), boundaryAt(0))
			must(t, err)
			if found, err := cut.IsInexact(t.Context()); err != nil || found != c.later {
				t.Errorf("IsInexact() = %t, %v; want %t", found, err, c.later)
			}
			var mu sync.Mutex
			var item Merger
			must(t, cut.ForEachItem(t.Context(), func(_ []byte, s causal.State) error {
				mu.Lock()
				defer mu.Unlock()
				item.Add(causal.Linear, s)
				return nil
			}))
			locked, later := item.Take().Lock() != nil, cut.MayHaveLaterState()
			if locked != c.locked || later != c.later {
				t.Errorf("locked = %t, later = %t; want %t, %t", locked, later, c.locked, c.later)
			}
		})
	}
}
