package causal

import "testing"

func TestOldestWriteMissingFrom(t *testing.T) {
	a, b := makeVersion(1, 10, 1, Past{}), makeVersion(2, 20, 2, Past{})
	touched := a
	touched.Touched = 30
	for _, tc := range []struct {
		name     string
		s, other State
		want     HLC
	}{
		{"equal", stateOf(a, b), stateOf(a, b), 0},
		{"both missing", stateOf(a, b), State{}, 10},
		{"older sibling missing", stateOf(a, b), stateOf(b), 10},
		{"below the low watermark", State{Versions: []Version{a, b}, Floor: 10}, State{}, 20},
		{"touch missing", stateOf(touched), stateOf(a), 30},
		{"the other has the touch", stateOf(a), stateOf(touched), 0},
	} {
		if got := tc.s.OldestWriteMissingFrom(tc.other); got != tc.want {
			t.Errorf("%s: got %d, want %d", tc.name, got, tc.want)
		}
	}
}
