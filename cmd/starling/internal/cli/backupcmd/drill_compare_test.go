package backupcmd

import (
	"testing"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/client"
)

func TestSameVersions(t *testing.T) {
	v := func(values ...string) (out []client.Version) {
		for i, value := range values {
			next := client.Version{Value: []byte(value), Dot: client.Dot{HLC: causal.HLC(i)}}
			if value == "expires" {
				next.Expires = time.Now()
			}
			out = append(out, next)
		}
		return out
	}
	for _, c := range []struct {
		original, restored []client.Version
		same               bool
	}{
		{v("a"), v("a"), true},
		{v("a", "b"), v("b", "a"), true},
		{v("a"), v("b"), false},
		{v("a"), nil, false},
		{v("a", "a"), v("a"), false},
		{v("a"), v("a", "b"), false},
		{v("a"), v("expires", "a"), true}, // the value has since expired in the original
		{v("a"), []client.Version{{Value: []byte("a"), Tombstone: true}}, false},
	} {
		if got := sameVersions(c.original, c.restored); got != c.same {
			t.Errorf("%v and %v: %v", c.original, c.restored, got)
		}
	}
}
