package metadata

import (
	"fmt"
	"strings"
	"testing"

	"github.com/starling-db/starling/ring"
)

// layoutOfZones returns a layout in which node i has the i-th zone. A node with the zone "-" is absent.
func layoutOfZones(t *testing.T, zones string) *ring.Layout {
	t.Helper()
	var members []ring.Member
	for i, zone := range strings.Fields(zones) {
		if zone != "-" {
			members = append(members, ring.Member{ID: nodeID(i), Zone: zone, Weight: 1})
		}
	}
	l, err := ring.Plan(ring.PlanInput{Members: members, Partitions: 8, Replicas: 1, Version: 1})
	if err != nil {
		t.Fatal(err)
	}
	return l
}

func TestFindRenames(t *testing.T) {
	base := layoutOfZones(t, "eu/a eu/b us/a")
	for next, want := range map[string]string{
		"eu/x eu/y us/a":       "",
		"de/a de/b us/a":       "eu:de",
		"de/a de/b ca/a":       "eu:de us:ca",
		"de/a - us/a de/c":     "eu:de",
		"de/a eu/b us/a":       "", // only a part
		"de/a fr/b us/a":       "", // a split
		"de/a de/b de/c":       "", // a merger
		"us/a us/b us/c":       "",
		"us/a us/b eu/a":       "", // a swap
		"a b us/a":             "", // the prefix is missing
		"- - us/a de/a de/b":   "", // other nodes
		"de/a de/b us/a eu/c":  "", // the name remains in use
		"eu/a eu/b - eu/c a/b": "",
	} {
		got := FindRenames(base, layoutOfZones(t, next))
		if fmt.Sprint(got) != "map["+want+"]" {
			t.Errorf("%s: got %v, want %q", next, got, want)
		}
	}
}
