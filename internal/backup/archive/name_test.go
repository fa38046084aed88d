package archive

import (
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"
)

// TestContainedInPacksMatchesDefinition compares ContainedInPacks with a quadratic search, on packs that
// overlap and nest.
func TestContainedInPacksMatchesDefinition(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	for range 2000 {
		names := make([]Name, r.IntN(12))
		for i := range names {
			n := Name{Kind: KindLog, ProcessID: r.Uint64N(2), SeqNum: 1 + r.Uint64N(8)}
			switch r.IntN(5) {
			case 0:
				n.Kind = KindFullBackup
			case 1, 2:
				n.NumEarlierMerged = r.Uint64N(n.SeqNum)
			}
			names[i] = n
		}
		for i, got := range ContainedInPacks(names) {
			n := names[i]
			want := n.Kind == KindLog && slices.ContainsFunc(names, func(p Name) bool {
				return p.ProcessID == n.ProcessID && p.NumEarlierMerged > n.NumEarlierMerged &&
					p.FirstSeqNum() <= n.FirstSeqNum() && n.SeqNum <= p.SeqNum
			})
			if got != want {
				t.Fatalf("ContainedInPacks reports %v for %v among %v", got, n, names)
			}
		}
	}
}

// FuzzNameRoundTrip checks that ParseName accepts only what String produces. The seeds are valid
// names and their single-character edits.
func FuzzNameRoundTrip(f *testing.F) {
	end := BoundaryBefore(time.Date(2028, 2, 29, 23, 59, 59, 0, time.UTC))
	for _, n := range []Name{
		{Kind: KindLog, Node: [16]byte{0xab}, ProcessID: 0xcd, SeqNum: 300, End: end, NumEarlierMerged: 29},
		{Kind: KindFullBackup, ProcessID: math.MaxUint64, SeqNum: math.MaxUint64, From: end, End: end},
		{Kind: KindFullBackup, SeqNum: 1, From: end, End: end, Provisional: true},
	} {
		name := n.String()
		if got, ok := ParseName(name); !ok || got != n {
			f.Errorf("ParseName(%q) = %v, %v", name, got, ok)
		}
		for i := range name {
			for _, edit := range []string{"", "0", "3", "6", "+", "0" + name[i:i+1], strings.ToUpper(name[i : i+1])} {
				f.Add(name[:i] + edit + name[i+1:])
			}
		}
	}
	f.Fuzz(func(t *testing.T, name string) {
		if n, ok := ParseName(name); ok && n.String() != name {
			t.Errorf("ParseName(%q) = %v", name, n)
		}
	})
}
