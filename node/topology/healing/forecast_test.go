package healing

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/ring"
)

// The input that After builds must lead to the same outcome as the real failure, and leave the original as it is.
func TestAfterMatchesRealFailure(t *testing.T) {
	for name, change := range map[string]func(*world){
		"no obstacle":     func(*world) {},
		"a spare":         func(w *world) { w.start("spare", "a") },
		"W of 1":          func(w *world) { w.setBucket(3, 2, 1) },
		"the daily limit": func(w *world) { w.RecentActions = 3 },
		"two releases":    func(w *world) { w.edit(func(r *Report) { r.Version = "2" }, 2) },
		"corrupt items":   func(w *world) { w.edit(func(r *Report) { r.Impairment = "has corrupt items" }, 2) },
	} {
		for _, zones := range []string{"a b c", "a a a a", "a b b c c", "eu/a us/a us/a us/a"} {
			w := newWorld(t, zones)
			change(w)
			before := w.outcome()
			forecast := (&world{*w.After([]ring.NodeID{id(1)}, nil)}).outcome()
			if after := w.outcome(); after != before {
				t.Errorf("%s in %q: the forecast changed the outcome from %q to %q", name, zones, before, after)
			}
			w.kill(delay, 1)
			if actual := w.outcome(); forecast != actual {
				t.Errorf("%s in %q: the forecast is %q, but the outcome is %q", name, zones, forecast, actual)
			}
		}
	}
}

func TestFailuresCoverEveryZone(t *testing.T) {
	w := newWorld(t, strings.Repeat("a ", 18)+"b c")
	failures, unexamined := w.Failures()
	examined := slices.Concat(failures...)
	if len(failures) != maxFailures || unexamined != 4 || !slices.Contains(examined, id(19)) || !slices.Contains(examined, id(20)) {
		t.Errorf("examined %s, and left out %d", w.list(examined), unexamined)
	}
	w.kill(time.Minute, 3, 4)
	if failures, unexamined = w.Failures(); len(failures) != 1 || w.list(failures[0]) != "n3, n4" || unexamined != 0 {
		t.Errorf("with two dead members: %v, %d", failures, unexamined)
	}
}

func TestSpares(t *testing.T) {
	w := newWorld(t, "a b c")
	w.start("silent", "a")
	w.start("new", "a", func(o *Outsider) { o.Ready = false })
	w.start("failed", "a", func(o *Outsider) { o.Ready, o.Invited, o.InvitedFor = false, true, readyTimeout })
	w.start("elsewhere", "d")
	w.start("n1", "a")
	w.start("joiner", "a", func(o *Outsider) { o.AutoJoin = true })
	w.start("removed", "a", func(o *Outsider) { o.Predecessor.Epoch = 1 })
	w.start("returned", "d", func(o *Outsider) { o.Predecessor = metadata.Departure{Epoch: 1, Automatic: true, Zone: "d"} })
	usable, unusable := w.Spares([]ring.NodeID{w.Outsiders[0].ID})
	if w.list(usable) != "new, returned" || w.list(unusable) != "failed, silent" {
		t.Errorf("usable: %s; unusable: %s", w.list(usable), w.list(unusable))
	}
}
