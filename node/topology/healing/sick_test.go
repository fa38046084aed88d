package healing

import (
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/ring"
)

// sicken lets the observers report member n as sick.
func (w *world) sicken(n int, s Sickness, observers ...int) {
	w.edit(func(r *Report) {
		if r.Sick == nil {
			r.Sick = make(map[ring.NodeID]Sickness)
		}
		r.Sick[id(n)] = s
	}, observers...)
}

func TestSickMember(t *testing.T) {
	due := Sickness{For: delay, Version: "1"}
	for name, c := range map[string]struct {
		change func(*world)
		want   string
	}{
		"running":       {func(*world) {}, "| -[n1] +[]"},
		"down":          {func(w *world) { w.kill(time.Second, 1) }, "| -[n1] +[]"},
		"spare":         {func(w *world) { w.start("s", "a") }, "| -[n1] +[s]"},
		"no majority":   {func(w *world) { delete(w.Reports[id(2)].Sick, id(1)) }, "IDLE"},
		"not due":       {func(w *world) { w.sicken(1, Sickness{For: time.Minute, Version: "1"}, 2) }, "WAITING n1 has been flapping for 1m0s"},
		"new release":   {func(w *world) { w.kill(0, 1); w.sicken(1, Sickness{For: delay, Version: "2"}, 2) }, "BLOCKED n1 is flapping, and runs another"},
		"shared cause":  {func(w *world) { w.sicken(3, due, 2, 4, 5) }, "BLOCKED n1, n3 keep failing"},
		"last action":   {func(w *world) { w.RecentActions = 2 }, "BLOCKED n1 is flapping, but the last action"},
		"stopped":       {func(w *world) { w.RecentActions = 2; w.kill(delay, 1) }, "| -[n1] +[]"},
		"another death": {func(w *world) { w.kill(delay, 3) }, "| -[n3] +[]"},
		"weak bucket":   {func(w *world) { w.setBucket(3, 3, 1) }, "BLOCKED n1 may hold the only copies"},
		"recent hint":   {func(w *world) { w.edit(func(r *Report) { r.OldestHint = time.Second }, 2) }, "n2 has yet to deliver hints"},
	} {
		w := newWorld(t, "a a b b c")
		w.sicken(1, due, 2, 4, 5)
		c.change(w)
		if got := w.outcome(); !strings.Contains(got, c.want) {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}
