package healing

import (
	"strings"
	"testing"

	"github.com/starling-db/starling/node/topology/planner"
)

func TestExpendableBuckets(t *testing.T) {
	const removal = "HEALING  | -[n1] +[]"
	for name, c := range map[string]struct {
		setUp func(*world)
		want  string
	}{
		"alone":                                {func(*world) {}, removal},
		"former W":                             {func(w *world) { w.FormerWs = []FormerW{{Member: id(1), Bucket: 2, W: 1}} }, removal},
		"same quorums as a protected bucket":   {func(w *world) { w.setBucket(3, 1, 1) }, `bucket "default", whose W is 1`},
		"too many dead for a protected bucket": {func(w *world) { w.kill(delay, 4) }, `bucket "default", whose W is 2`},
	} {
		w := newWorld(t, "a a a b b c c")
		w.kill(delay, 1)
		c.setUp(w)
		cache := planner.Bucket{ID: 2, Name: "cache", N: 3, Group: 3, R: 1, W: 1, Expendable: true}
		w.View.Buckets = []planner.Bucket{cache, w.View.Buckets[0]}
		if got := w.outcome(); !strings.Contains(got, c.want) {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}
