package bench

import (
	"math"
	"math/rand/v2"
	"slices"
	"testing"
)

func mustNewKeySpace(t *testing.T, n uint64, grouped bool) *KeySpace {
	t.Helper()
	items, err := NewKeySpace(n, grouped, 7)
	if err != nil {
		t.Fatal(err)
	}
	return items
}

// sampleHitCounts samples a distribution and counts the hits of each item.
func sampleHitCounts(t *testing.T, d Distribution, items *KeySpace, draws int) []int {
	t.Helper()
	choose, rng := d.newChooser(items), rand.New(rand.NewPCG(3, 4))
	out := make([]int, items.NumStored())
	for range draws {
		item := choose(rng)
		if item >= items.NumStored() {
			t.Fatalf("%s: item %d of %d", d, item, items.NumStored())
		}
		out[item]++
	}
	return out
}

func TestUniformDistribution(t *testing.T) {
	for item, n := range sampleHitCounts(t, Uniform, mustNewKeySpace(t, 100, false), 100_000) {
		if n < 800 || n > 1200 { // the standard deviation is 32
			t.Errorf("item %d was drawn %d times, want about 1000", item, n)
		}
	}
}

func TestZipfian(t *testing.T) {
	const draws = 200_000
	hits := sampleHitCounts(t, Zipfian, mustNewKeySpace(t, 1000, false), draws)
	hottest := slices.Index(hits, slices.Max(hits))
	// The most popular rank gets 1 in 26 accesses. Its item gets slightly more, because other ranks
	// hash to that item too.
	if share := float64(hits[hottest]) / draws; share < 1/zipfRanksZeta() || share > 1.1/zipfRanksZeta() {
		t.Errorf("the most popular item got %.4f of the draws, want a little more than %.4f", share, 1/zipfRanksZeta())
	}
	if want := int(fnvHash(0) % 1000); hottest != want {
		t.Errorf("the most popular item is %d, want %d", hottest, want)
	}
	if least := slices.Min(hits); least == 0 {
		t.Error("an item was never chosen")
	}
}

func TestLatestFavorsNewestItems(t *testing.T) {
	items := mustNewKeySpace(t, 500, false)
	for range 500 {
		items.ackInsert(items.allocateInsert())
	}
	hits := sampleHitCounts(t, Latest, items, 100_000)
	share := float64(hits[999]) / 100_000
	if want := 1 / zeta(1000, zipfTheta); math.Abs(share/want-1) > 0.05 {
		t.Errorf("the newest item got %.4f of the draws, want %.4f", share, want)
	}
	newer, older := 0, 0
	for item, n := range hits {
		if item >= 900 {
			newer += n
		} else {
			older += n
		}
	}
	if newer < older {
		t.Errorf("the newest tenth got %d draws, the rest %d", newer, older)
	}
}

func TestParseDistribution(t *testing.T) {
	for _, d := range []Distribution{Zipfian, Uniform, Latest} {
		if got, err := ParseDistribution(string(d)); err != nil || got != d {
			t.Errorf("%s: %v, %v", d, got, err)
		}
	}
	if _, err := ParseDistribution("normal"); err == nil {
		t.Error("an unknown distribution was accepted")
	}
}

// TestInsertsInAnyOrder checks that an item counts as stored only once all earlier inserts are
// acknowledged.
func TestInsertsInAnyOrder(t *testing.T) {
	items := mustNewKeySpace(t, 10, false)
	a, b, c := items.allocateInsert(), items.allocateInsert(), items.allocateInsert()
	for _, step := range []struct{ ackedItem, stored uint64 }{{c, 10}, {a, 11}, {b, 13}} {
		if items.ackInsert(step.ackedItem); items.NumStored() != step.stored {
			t.Errorf("after item %d: %d stored, want %d", step.ackedItem, items.NumStored(), step.stored)
		}
	}
	if len(items.ackedOutOfOrder) != 0 {
		t.Errorf("%d entries remain in ackedOutOfOrder, want 0", len(items.ackedOutOfOrder))
	}
}

func TestKeysAreDistinct(t *testing.T) {
	flat, seen := mustNewKeySpace(t, 5000, false), map[string]bool{}
	for i := range uint64(6000) {
		k := flat.Key(i)
		if len(k.Sort) != 0 || seen[string(k.Partition)] {
			t.Fatalf("item %d: %q", i, k)
		}
		seen[string(k.Partition)] = true
	}
	other, err := NewKeySpace(5000, false, 8)
	if err != nil {
		t.Fatal(err)
	}
	if string(other.Key(1).Partition) != string(flat.Key(1).Partition) {
		t.Error("the keys of loaded items differ between runs")
	}
	if string(other.Key(5001).Partition) == string(flat.Key(5001).Partition) {
		t.Error("items that are inserted have the same keys in another run")
	}
	if _, err := NewKeySpace(0, false, 0); err == nil {
		t.Error("an empty key space was accepted")
	}
}

func TestGroupedKeys(t *testing.T) {
	items := mustNewKeySpace(t, 5000, true)
	groups := map[string]int{}
	for i := range uint64(5000) {
		k := items.Key(i)
		if len(k.Sort) == 0 {
			t.Fatalf("item %d has no sort key", i)
		}
		groups[string(k.Partition)]++
	}
	if len(groups) != 5 {
		t.Errorf("%d groups, want 5", len(groups))
	}
	for group, n := range groups {
		if n != itemsPerPartitionKey {
			t.Errorf("%d items in group %s", n, group)
		}
	}
}
