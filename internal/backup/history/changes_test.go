package history

import (
	"errors"
	"slices"
	"testing"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/test/fake/memarchive"
)

// changedValues returns the values in the log segments that a node archived after second since.
func changedValues(t *testing.T, p *memarchive.Backend, node byte, since int) (out []string) {
	t.Helper()
	must(t, ForEachChange(t.Context(), p.Store(), testKey, [16]byte{node}, 7, boundaryAt(since),
		func(i archive.Item) error {
			s, err := causal.DecodeState(slices.Clone(i.State))
			for _, v := range s.Versions {
				out = append(out, string(v.Value))
			}
			return err
		}))
	return out
}

// TestForEachChange checks that, from any second, ForEachChange yields all later writes of a node's
// processes and none of other nodes.
func TestForEachChange(t *testing.T) {
	p := memarchive.New()
	var want [30]string
	for _, w := range []*archiveWriter{
		{t: t, backend: p, node: 1, process: 5}, {t: t, backend: p, node: 1, process: 3},
		{t: t, backend: p, node: 2, process: 4},
	} {
		first := map[uint64]int{5: 0, 3: 15, 4: 0}[w.process] // the second process has the lower number
		for n := first; n < first+15; n += 3 {
			writesBySegment := map[archive.Segment][]testWrite{}
			for second := n; second < n+3; second++ {
				value := string(rune('a'+second)) + string(rune('0'+w.process))
				writesBySegment[segmentBetween(second, second+1)] = []testWrite{
					{leaf: uint16(second) << 11, value: value, at: withinSecond(second)},
				}
				if w.node == 1 {
					want[second] = value
				}
			}
			w.writeLogObject(boundaryAt(n), boundaryAt(n+3), writesBySegment)
		}
	}
	for since := range want {
		got := changedValues(t, p, 1, since)
		if slices.Sort(got); !slices.Equal(got, want[since:]) {
			t.Errorf("after second %d: %q, want %q", since, got, want[since:])
		}
	}
	if got := changedValues(t, p, 1, len(want)); len(got) > 0 {
		t.Errorf("after the last second: %q", got)
	}
	if got := changedValues(t, p, 9, 0); len(got) > 0 {
		t.Errorf("changes of a node without writes: %q", got)
	}
	stop := errors.New("enough")
	if err := ForEachChange(t.Context(), p.Store(), testKey, [16]byte{1}, 7, 0,
		func(archive.Item) error { return stop }); !errors.Is(err, stop) {
		t.Errorf("%v", err)
	}
}
