package extsort

import (
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
)

func TestSorter(t *testing.T) {
	fs := vfs.NewMem()
	must(t, fs.MkdirAll("/sort/left", 0o755)) // left by an earlier process
	s, err := NewSorter(fs, "/sort")
	must(t, err)
	nothing := func([]byte) error { return errors.New("there is nothing") }
	must(t, s.ForEachSorted(t.Context(), nothing, nothing))
	s.maxBytes = 1000 // force runs that must be merged twice
	want := map[string][]string{}
	rng := rand.New(rand.NewPCG(1, 2))
	for i := range 2000 {
		key, value := fmt.Sprintf("%04d.", rng.IntN(500)), fmt.Sprint(i)
		want[key] = append(want[key], value)
		must(t, s.Add([]byte(key), []byte(value)))
	}
	if len(s.runs) <= mergeWidth*minOpenRuns {
		t.Errorf("only %d files", len(s.runs))
	}
	var keys []string
	var got []string
	must(t, s.ForEachSorted(t.Context(), func(value []byte) error {
		got = append(got, string(value))
		return nil
	}, func(key []byte) error {
		keys = append(keys, string(key))
		slices.Sort(got)
		if all := slices.Sorted(slices.Values(want[string(key)])); !slices.Equal(got, all) {
			t.Errorf("%s has %v, want %v", key, got, all)
		}
		got = nil
		return nil
	}))
	if !slices.Equal(keys, slices.Sorted(maps.Keys(want))) {
		t.Errorf("%d keys instead of %d, or out of order", len(keys), len(want))
	}
	files, err := fs.List("/sort")
	must(t, err)
	if len(files) > minOpenRuns {
		t.Errorf("%d runs were read at once, want at most %d", len(files), minOpenRuns)
	}
	must(t, s.Close())
	if _, err := fs.Stat("/sort"); err == nil {
		t.Error("the directory is left")
	}
}

// A run takes few writes, and the failure of any of them fails the sort.
func TestRunIsWrittenInLargeBlocks(t *testing.T) {
	const wantWrites = 4
	for failAt := 1; failAt <= wantWrites+1; failAt++ {
		numWrites := 0
		s, err := NewSorter(errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
			if op.Kind != errorfs.OpFileWrite {
				return nil
			}
			numWrites++
			if numWrites == failAt {
				return errorfs.ErrInjected
			}
			return nil
		})), "/sort")
		must(t, err)
		random, value := rand.NewChaCha8([32]byte{}), make([]byte, 1<<10)
		for i := range 900 {
			_, _ = random.Read(value)
			must(t, s.Add(fmt.Appendf(nil, "%04d", i), value))
		}
		ignore := func([]byte) error { return nil }
		err = s.ForEachSorted(t.Context(), ignore, ignore)
		if errors.Is(err, errorfs.ErrInjected) != (failAt <= wantWrites) {
			t.Errorf("write %d was to fail: got %v after %d writes", failAt, err, numWrites)
		}
		must(t, s.Close())
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
