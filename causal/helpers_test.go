package causal

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
)

// testRequestID returns a request ID that sorts by n, or the zero ID if n is 0.
func testRequestID(n int) RequestID {
	if n == 0 {
		return RequestID{}
	}
	r := RequestID{6: 0x70, 8: 0x80}
	r[4], r[5] = byte(n>>8), byte(n)
	return r
}

// requestNumber is the inverse of testRequestID.
func requestNumber(r RequestID) int { return int(r[4])<<8 | int(r[5]) }

// makeVersion returns a version for request n with the given dot and causal history.
func makeVersion(actor, hlc uint64, n int, past Past) Version {
	return Version{
		Dot: Dot{Actor(actor), HLC(hlc)}, RequestID: testRequestID(n), Past: past,
		Value: fmt.Appendf(nil, "value %d", n),
	}
}

func stateOf(vs ...Version) State { return State{Versions: vs} }

// contextOf returns the causal history of a writer that has read vs.
func contextOf(vs ...Version) Past { return State{Versions: vs}.Context() }

func mergeAll(p Policy, ss ...State) State {
	var out State
	for _, s := range ss {
		out = Merge(p, out, s)
	}
	return out
}

// requestNumbers lists the request numbers of a state's versions in ascending order.
func requestNumbers(s State) []int {
	var out []int
	for i := range s.Versions {
		out = append(out, requestNumber(s.Versions[i].RequestID))
	}
	slices.Sort(out)
	return out
}

func requireVersions(t *testing.T, s State, want ...int) {
	t.Helper()
	if got := requestNumbers(s); !slices.Equal(got, want) {
		t.Fatalf("versions of requests %v, want %v in %s", got, want, describeState(s))
	}
}

func describeState(s State) string {
	var b strings.Builder
	fmt.Fprintf(&b, "{floor %d, purged to %d", s.Floor, s.PurgeLevel)
	for i := range s.Versions {
		v := &s.Versions[i]
		fmt.Fprintf(&b, "; r%d (%d,%d) tomb=%t saw", requestNumber(v.RequestID), v.Dot.Actor, v.Dot.HLC, v.Tombstone)
		for _, d := range v.Past.Vector() {
			fmt.Fprintf(&b, " (%d,%d)", d.Actor, d.HLC)
		}
		for _, r := range v.Past.Replaced() {
			fmt.Fprintf(&b, " r%d", requestNumber(r))
		}
	}
	return b.String() + "}"
}

// sameState reports whether a and b are equal, treating nil and empty slices as the same.
func sameState(a, b State) bool {
	return a.Floor == b.Floor && a.PurgeLevel == b.PurgeLevel && slices.EqualFunc(a.Versions, b.Versions, sameVersion)
}

func sameVersion(a, b Version) bool {
	return a.Dot == b.Dot && a.Past.Equal(b.Past) && a.RequestID == b.RequestID &&
		a.Tombstone == b.Tombstone && a.ExpiresAt == b.ExpiresAt && a.Touched == b.Touched &&
		a.ValueDiscarded == b.ValueDiscarded && string(a.Value) == string(b.Value)
}

// checkCanonical checks that the versions are sorted by dot and that none replaces itself or
// another.
func checkCanonical(t *testing.T, s State) {
	t.Helper()
	for i := range s.Versions {
		v := &s.Versions[i]
		if i > 0 && s.Versions[i-1].Dot.Compare(v.Dot) >= 0 {
			t.Fatalf("out of order: %s", describeState(s))
		}
		if v.Past.Covers(v.Dot) || v.Past.HasRequestID(v.RequestID) {
			t.Fatalf("a version has seen itself: %s", describeState(s))
		}
		for j := range s.Versions {
			if i != j && s.Versions[j].Replaces(v) {
				t.Fatalf("version %d replaces version %d: %s", j, i, describeState(s))
			}
		}
	}
}

func newRand(seed uint64) *rand.Rand { return rand.New(rand.NewPCG(seed, 0x5eed)) }
