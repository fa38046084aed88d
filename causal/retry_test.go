package causal

import (
	"slices"
	"testing"
)

// The request log must learn each ID that an item drops, also from siblings whose histories differ.
func TestAppendForgottenExaminesEachHistory(t *testing.T) {
	const now = 1_700_000_000_000
	id := func(n byte) RequestID { return RequestID{15: n}.WithMillis(now) }
	version := func(n byte, replaced ...RequestID) Version {
		return Version{Dot: Dot{Actor: Actor(n), HLC: NewHLC(now, 0)}, RequestID: id(n), Past: NewPast(nil, replaced)}
	}
	earlier := State{Versions: []Version{version(3, id(1)), version(4, id(1)), version(5, id(2))}}
	later := State{Versions: []Version{version(6, id(3), id(4), id(5))}}
	if got, want := later.AppendForgotten(nil, earlier), []RequestID{id(1), id(2)}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
