package bench

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"testing"
)

func newTestOpGenerator(t *testing.T, w Workload, seed uint64) *opGenerator {
	items := mustNewKeySpace(t, 1000, w.UsesSortKeys)
	return &opGenerator{
		rng: rand.New(rand.NewPCG(seed, 0)), mix: w.Mix, chooseItem: w.Distribution.newChooser(items),
		items: items, values: NewValueGenerator(100, seed),
	}
}

func TestWorkloads(t *testing.T) {
	for _, w := range Workloads() {
		sum := 0
		for _, share := range w.Mix {
			sum += share
		}
		if sum != 100 {
			t.Errorf("workload %s: shares add up to %d", w.Name, sum)
		}
		if found, err := ParseWorkload(w.Name); err != nil || found.Name != w.Name {
			t.Errorf("workload %s: %v, %v", w.Name, found, err)
		}
		source, countByKind := newTestOpGenerator(t, w, 1), [numKinds]int{}
		const draws = 20_000
		for range draws {
			op := source.next()
			countByKind[op.Kind]++
			checkOp(t, op, w)
		}
		for k, share := range w.Mix {
			// For a 50% share, four standard deviations are 1.4 percentage points.
			if got := 100 * float64(countByKind[k]) / draws; got < float64(share)-1.4 || got > float64(share)+1.4 {
				t.Errorf("workload %s: %.1f%% are of kind %s, want %d%%", w.Name, got, OpKind(k), share)
			}
		}
	}
	if _, err := ParseWorkload("z"); err == nil {
		t.Error("workload z was accepted")
	}
	if w, err := ParseWorkload("A"); err != nil || w.Name != "a" {
		t.Errorf("workload A: %v, %v", w, err)
	}
}

func checkOp(t *testing.T, op Op, w Workload) {
	t.Helper()
	stores := op.Kind == Update || op.Kind == Insert || op.Kind == ReadModifyWrite
	if stores != (len(op.Value) == 100) || (op.Kind == Scan) != (op.ScanLimit > 0) || op.ScanLimit > maxScanItems {
		t.Fatalf("workload %s: %s with %d bytes and limit %d", w.Name, op.Kind, len(op.Value), op.ScanLimit)
	}
	if (len(op.Key.Sort) > 0) != w.UsesSortKeys {
		t.Fatalf("workload %s: key %q", w.Name, op.Key)
	}
}

func TestSeedDeterminesOperations(t *testing.T) {
	for _, w := range Workloads() {
		generate := func(seed uint64) string {
			source, text := newTestOpGenerator(t, w, seed), ""
			for range 200 {
				op := source.next()
				text += fmt.Sprintf("%v %s %x %d\n", op.Kind, op.Key, op.Value, op.ScanLimit)
			}
			return text
		}
		first, again, other := generate(1), generate(1), generate(2)
		if first != again {
			t.Errorf("workload %s: the same seed generated different operations", w.Name)
		}
		if first == other {
			t.Errorf("workload %s: different seeds generated the same operations", w.Name)
		}
	}
}

func TestValueGenerator(t *testing.T) {
	v := NewValueGenerator(1024, 1)
	if got := v.InitialValue(5); len(got) != 1024 || cap(got) != 1024 ||
		!bytes.Equal(got, NewValueGenerator(1024, 1).InitialValue(5)) {
		t.Errorf("%d bytes, or not the same ones for one seed", len(got))
	}
	if bytes.Equal(v.InitialValue(5), v.InitialValue(6)) {
		t.Error("two items have the same value")
	}
	if got := NewValueGenerator(0, 1).InitialValue(5); len(got) != 0 {
		t.Errorf("%d bytes, want none", len(got))
	}
}
