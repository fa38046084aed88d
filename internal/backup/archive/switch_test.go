package archive

import (
	"strings"
	"testing"
	"time"
)

func FuzzSwitchName(f *testing.F) {
	key, at := Key{1}, time.Date(2026, 5, 4, 12, 0, 0, 0, time.UTC)
	want := Switch{Node: [16]byte{7}, Span: Span{From: BoundaryBefore(at), End: BoundaryBefore(at.Add(time.Hour))}}
	genuine := key.SwitchName(want)
	f.Add(genuine)
	f.Add(genuine + "~")
	f.Add(strings.Replace(genuine, "T13", "T14", 1))
	f.Add(Key{2}.SwitchName(want))
	f.Fuzz(func(t *testing.T, name string) {
		got, ok := key.ParseSwitchName(name)
		if ok != (name == genuine) {
			t.Fatalf("%q: accepted is %t", name, ok)
		}
		if ok && got != want {
			t.Errorf("got %v, want %v", got, want)
		}
	})
}
