package deadspan

import (
	"testing"
	"time"

	"github.com/starling-db/starling/causal"
)

func TestValidRejectsMalformedSpans(t *testing.T) {
	span := func(start, end, split string) Span {
		return Span{Start: []byte(start), End: []byte(end), Split: []byte(split)}
	}
	for name, spans := range map[string][]Span{
		"valid":            {span("b", "d", "b"), span("e", "y", "")},
		"empty":            {span("c", "c", "")},
		"below the range":  {span("a", "c", "")},
		"above the range":  {span("c", "z", "")},
		"overlapping":      {span("b", "e", ""), span("d", "f", "")},
		"split before":     {span("c", "e", "b")},
		"split at the end": {span("c", "e", "e")},
	} {
		if got := (Skipped{Spans: spans}).Valid(Direction{}, []byte("b"), []byte("y")); got != (name == "valid") {
			t.Errorf("%s: Valid returns %v", name, got)
		}
	}
}

// The digests of two owners must not differ because only one of them has purged an item.
func TestDigestOmitsExactlyPurgeableVersions(t *testing.T) {
	const start = 1 << 40
	for _, w := range []causal.Write{{Tombstone: true}, {TTL: time.Second}, {TTL: 3 * time.Minute}} {
		s, _ := causal.Mint(causal.LastWriteWins, causal.State{}, 1, causal.NewHLC(start, 0), w)
		for seconds := range int64(300) {
			threshold := causal.NewHLC(start+1000*seconds, 0)
			left, _ := causal.Purge(s, threshold, causal.PurgeBefore(threshold, 0))
			sum, dead := Summarize([]byte("k"), s, false, causal.MaxHLC, CutoffFor(threshold))
			if !dead || sum.Count != len(left.Versions) {
				t.Fatalf("%+v after %d s: the digest has %d versions, a purge leaves %d", w, seconds, sum.Count, len(left.Versions))
			}
		}
	}
}

func TestLinearizableTombstones(t *testing.T) {
	s := causal.ApplyRegisterWrite(causal.State{}, causal.Dot{Actor: 1, HLC: 5}, causal.Write{Tombstone: true}, 0)
	s = s.WithBallot(causal.Ballot{Number: 10})
	if _, skipped := Summarize([]byte("k"), s, true, 0, 9); skipped {
		t.Error("a tombstone without a vote was skipped")
	}
	first, _ := Summarize([]byte("k"), s, false, 0, 9)
	second, _ := Summarize([]byte("k"), s.WithBallot(causal.Ballot{Number: 11}), false, 0, 9)
	if first.Digest == second.Digest {
		t.Error("votes for different ballots have the same digest")
	}
}
