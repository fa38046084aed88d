package healing

import (
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/internal/metadata"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

func TestSharedCrash(t *testing.T) {
	for name, c := range map[string]struct {
		sick, dead []int
		want       string
	}{
		"between the crashes":        {[]int{1, 3, 5}, nil, "BLOCKED n1, n3, n5 keep failing"},
		"one stays down":             {[]int{1, 3, 5}, []int{1}, "BLOCKED n1, n3, n5 keep failing"},
		"down since its first crash": {[]int{3, 5}, []int{1}, "BLOCKED n3, n5 keep failing"},
		"only one other is sick":     {[]int{1, 3}, []int{1}, "| -[n1] +[]"},
	} {
		w := newWorld(t, "a a b b c")
		for _, n := range c.sick {
			w.sicken(n, Sickness{Version: "1"}, 2, 4) // the others have lost their records
		}
		w.kill(delay, c.dead...)
		checkRemedy(t, name, Decide(&w.Input))
		if got := w.outcome(); !strings.Contains(got, c.want) {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

// replaceByEmpty records that an empty node replaced a member some time ago, although the disks are persistent.
func (w *world) replaceByEmpty(name string, ago time.Duration) {
	w.Settings.Disks = pb.DiskKind_DISK_KIND_PERSISTENT
	w.EmptyReplacements = []metadata.EmptyReplacement{{Name: name, At: w.Now.Add(-ago)}}
}

func TestSecondEmptyNode(t *testing.T) {
	const day, blocked, replaced = 24 * time.Hour, "BLOCKED n3 and n1 both lost", "HEALING  | -[n1] +[n1]"
	empty := func(w *world) { w.kill(delay, 1); w.start("n1", "a") }
	removed := func(returned bool) func(*Outsider) {
		return func(o *Outsider) {
			o.Predecessor = metadata.Departure{Epoch: 2, Automatic: true, Zone: "b", Returned: returned}
		}
	}
	for name, c := range map[string]struct {
		change func(*world)
		want   string
	}{
		"second":           {empty, blocked},
		"beside a spare":   {func(w *world) { empty(w); w.start("s", "a") }, blocked},
		"first":            {func(w *world) { empty(w); w.EmptyReplacements = nil }, replaced},
		"same member":      {func(w *world) { empty(w); w.replaceByEmpty("n1", time.Hour) }, replaced},
		"a day later":      {func(w *world) { empty(w); w.replaceByEmpty("n3", day+delay) }, replaced},
		"blocked for days": {func(w *world) { empty(w); w.kill(3*day, 1); w.replaceByEmpty("n3", 3*day+time.Hour) }, blocked},
		"ephemeral":        {func(w *world) { empty(w); w.Settings.Disks = pb.DiskKind_DISK_KIND_EPHEMERAL }, replaced},
		"not chosen":       {func(w *world) { empty(w); w.Settings.Disks = pb.DiskKind_DISK_KIND_UNSPECIFIED }, replaced},
		"dead machine":     {func(w *world) { w.kill(delay, 1); w.start("s", "a") }, "HEALING  | -[n1] +[s]"},
		"two at once": {func(w *world) {
			empty(w)
			w.setBucket(5, 3, 3)
			w.kill(delay, 3)
			w.start("n3", "b")
			w.EmptyReplacements = nil
		}, "BLOCKED n1 and n3 both lost"},
		"empty after its removal": {func(w *world) { w.start("n6", "b", removed(false)) }, "BLOCKED n3 and n6 both lost"},
		"wiped after its removal": {func(w *world) { w.start("n6", "b", removed(true)) }, "HEALING  | -[] +[n6]"},
		"other repairs continue":  {func(w *world) { w.start("n6", "b", removed(false)); w.kill(delay, 1) }, "HEALING  | -[n1] +[]"},
		"two empty after their removal": {func(w *world) {
			w.start("n6", "b", removed(false))
			w.start("n7", "b", removed(false))
			w.EmptyReplacements = nil
		}, "HEALING  | -[] +[n6]"},
	} {
		w := newWorld(t, "a a b b c")
		w.replaceByEmpty("n3", time.Hour)
		c.change(w)
		checkRemedy(t, name, Decide(&w.Input))
		if got := w.outcome(); !strings.HasPrefix(got, c.want) {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}
