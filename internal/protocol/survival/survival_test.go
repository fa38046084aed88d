package survival

import (
	"math/bits"
	"slices"
	"strings"
	"testing"

	"github.com/starling-db/starling/ring"
)

// layoutOf returns a layout with one node for each word, in the datacenter of that name.
func layoutOf(t *testing.T, datacenters string) *ring.Layout {
	t.Helper()
	var members []ring.Member
	for i, name := range strings.Fields(datacenters) {
		members = append(members, ring.Member{ID: ring.NodeID{byte(i + 1)}, Zone: name + "/a", Weight: 1})
	}
	l, err := ring.Plan(ring.PlanInput{Members: members, Partitions: 64, Replicas: len(members), Version: 1})
	if err != nil {
		t.Fatal(err)
	}
	return l
}

func placed(c ring.Centers) Placement { return Placement{c.Replicas(), c} }

// The reference takes the owners from an epoch, and tries every set of failed nodes.
func TestToleranceMatchesExhaustiveSearch(t *testing.T) {
	placements := []Placement{
		{N: 1}, {N: 2}, {N: 3}, {N: 5}, {N: 6}, placed(ring.Centers{"eu": 3}), placed(ring.Centers{"gone": 3}),
		placed(ring.Centers{"eu": 3, "us": 2}), placed(ring.Centers{"eu": 2, "us": 2, "ap": 1}),
	}
	for _, nodes := range []string{"eu eu eu", "eu eu eu us", "eu eu eu us us us", "eu eu us us ap", "eu eu eu us us ap ap"} {
		l := layoutOf(t, nodes)
		for _, p := range placements {
			e, err := ring.Genesis(l).Begin(l.Renumber(2), ring.Resize{Bucket: 1, Made: 7, To: p.N, Centers: p.Centers})
			if err != nil {
				t.Fatal(err)
			}
			fewestOwnersWithout := func(failed uint) int {
				fewest := p.N
				for partition := range l.Partitions() {
					var owners uint
					for _, id := range e.NextOwners(partition, e.Column(1, 7)) {
						owners |= 1 << (id[0] - 1)
					}
					fewest = min(fewest, bits.OnesCount(owners&^failed))
				}
				return fewest
			}
			got := Of(l, p)
			wantNodes := p.N
			for failed := range uint(1) << len(l.Members()) {
				if fewestOwnersWithout(failed) <= p.N/2 {
					wantNodes = min(wantNodes, bits.OnesCount(failed)-1)
				}
			}
			if max(got.Nodes, -1) != wantNodes {
				t.Errorf("%v on %s: survives %d nodes, want %d", p, nodes, got.Nodes, wantNodes)
			}
			masks := map[string]uint{}
			for i, name := range strings.Fields(nodes) {
				masks[name] |= 1 << i
			}
			for name, mask := range masks {
				d := got.Datacenter(name)
				inside, outside := fewestOwnersWithout(^mask), fewestOwnersWithout(mask)
				if d.Required != (outside <= p.N/2) || d.OnlyCopy != (outside == 0) || d.MinReplicas != inside {
					t.Errorf("%v on %s: got %+v with %d owners inside and %d outside", p, nodes, d, inside, outside)
				}
			}
		}
	}
}

func TestRegressions(t *testing.T) {
	three, inEU := Placement{N: 3}, placed(ring.Centers{"eu": 3})
	for _, test := range []struct {
		from, to      string
		before, after Placement
		want          []string
	}{
		{"eu eu eu", "eu eu eu eu", three, three, nil},
		{"eu eu eu", "us us us", three, three, nil},
		{"eu eu eu", "eu eu eu us us us", three, inEU, nil},
		{"eu eu eu", "eu eu", three, three, []string{"quorum survives no node failure (now: survives 1 node failure)"}},
		{"eu eu eu", "eu eu eu us us us", three, three, []string{
			`local_quorum in "eu" survives no node failure (now: survives 1 node failure)`, `quorum fails without "us"`,
		}},
		{"eu eu eu us", "eu eu eu us", three, inEU, []string{
			`losing "eu" loses data`, `local_quorum in "us" has too few replicas (now: survives no node failure)`,
		}},
	} {
		got := Regressions(Of(layoutOf(t, test.from), test.before), Of(layoutOf(t, test.to), test.after))
		if !slices.Equal(got, test.want) {
			t.Errorf("%v on %s to %v on %s: got %q, want %q", test.before, test.from, test.after, test.to, got, test.want)
		}
	}
}
