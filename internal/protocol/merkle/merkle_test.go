package merkle

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
)

// replica is a Merkle tree together with a plain map of the items that it covers.
type replica struct {
	tree  *Tree
	items map[string]string
}

func newReplica(bits int) *replica { return &replica{New(bits), map[string]string{}} }

func leafOf(key string, bits int) int {
	return int(HashItem([]byte(key), nil).A >> (64 - bits) & (1<<bits - 1))
}

func itemHash(key, digest string) Hash {
	if digest == "" {
		return Hash{}
	}
	return HashItem([]byte(key), []byte(digest))
}

// set sets an item's digest. An empty digest removes the item.
func (r *replica) set(key, digest string) {
	leaf := leafOf(key, r.tree.height)
	r.tree.SetLeaf(leaf, r.tree.leaves[leaf].Sub(itemHash(key, r.items[key])).Add(itemHash(key, digest)))
	if r.items[key] = digest; digest == "" {
		delete(r.items, key)
	}
}

// rebuildTree builds a tree from scratch from the current items.
func (r *replica) rebuildTree() *Tree {
	t := New(r.tree.height)
	for key, digest := range r.items {
		i := leafOf(key, t.height)
		t.SetLeaf(i, t.leaves[i].Add(itemHash(key, digest)))
	}
	return t
}

// diffTrees compares a with b, and returns the differing leaves and the number of hashes that b sent.
func diffTrees(t testing.TB, a, b *Tree, maxLeaves int) (leaves []int, hashes int) {
	t.Helper()
	w := NewWalk(a.height, maxLeaves)
	for {
		depth, nodes := w.PendingNodes()
		if len(nodes) == 0 {
			return w.DifferingLeaves(), hashes
		}
		if w.DifferingLeaves() != nil && depth < a.height {
			t.Fatal("DifferingLeaves returned leaves before the walk ended")
		}
		theirs, err := DescendantHashes(b, depth, nodes)
		if err != nil {
			t.Fatal(err)
		}
		hashes += len(theirs)
		if err := w.Compare(a, theirs); err != nil {
			t.Fatal(err)
		}
	}
}

// A walk finds exactly the leaves that contain a differing item, regardless of the update history
// of either replica.
func TestWalkFindsDifferingLeaves(t *testing.T) {
	for seed := range uint64(200) {
		r := rand.New(rand.NewPCG(seed, 1))
		bits := r.IntN(13)
		a, b := newReplica(bits), newReplica(bits)
		digest := func() string { return fmt.Sprint(r.IntN(3)) }
		for range r.IntN(500) {
			key := fmt.Sprint(r.IntN(200))
			d := digest()
			switch r.IntN(4) {
			case 0:
				a.set(key, d)
			case 1:
				b.set(key, d)
			case 2:
				a.set(key, d)
				b.set(key, d)
			default:
				a.set(key, "")
			}
		}
		if !slices.Equal(a.tree.leaves, a.rebuildTree().leaves) {
			t.Fatalf("seed %d: the tree differs from one rebuilt from its items", seed)
		}
		differ := map[int]bool{}
		for i := range 200 {
			if key := fmt.Sprint(i); a.items[key] != b.items[key] {
				differ[leafOf(key, bits)] = true
			}
		}
		if same := a.tree.NodeHash(0, 0) == b.tree.NodeHash(0, 0); same != (len(differ) == 0) {
			t.Fatalf("seed %d: roots equal: %v; leaves that differ: %d", seed, same, len(differ))
		}
		if len(differ) == 0 {
			continue
		}
		got, _ := diffTrees(t, a.tree, b.tree, 1<<bits)
		for _, leaf := range got {
			if !differ[leaf] {
				t.Fatalf("seed %d: leaf %d is the same on both sides", seed, leaf)
			}
		}
		if len(got) != len(differ) || !slices.IsSorted(got) {
			t.Fatalf("seed %d: %d leaves found, %d differ", seed, len(got), len(differ))
		}
		if one, _ := diffTrees(t, a.tree, b.tree, 1); len(one) != 1 || !differ[one[0]] {
			t.Fatalf("seed %d: a walk limited to one leaf found %v", seed, one)
		}
	}
}

// Finding a single differing item transfers only the hashes along one root-to-leaf path.
func TestWalkSendsAPath(t *testing.T) {
	a, b := newReplica(12), newReplica(12)
	for i := range 5000 {
		a.set(fmt.Sprint(i), "x")
		b.set(fmt.Sprint(i), "x")
	}
	b.set("77", "y")
	leaves, hashes := diffTrees(t, a.tree, b.tree, 1000)
	if want := []int{leafOf("77", 12)}; !slices.Equal(leaves, want) || hashes != 3*16 {
		t.Errorf("leaves %v, want %v; %d hashes", leaves, want, hashes)
	}
}

// A walk terminates without error even if the trees change between its steps.
func TestWalkWhileTreesChange(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	for range 200 {
		a, b := newReplica(10), newReplica(10)
		b.set("x", "1")
		w := NewWalk(10, 8)
		for steps := 0; ; steps++ {
			depth, nodes := w.PendingNodes()
			if len(nodes) == 0 {
				break
			}
			if steps > 10 {
				t.Fatal("the walk did not terminate")
			}
			for range r.IntN(20) {
				a.set(fmt.Sprint(r.IntN(50)), "a")
				b.set(fmt.Sprint(r.IntN(50)), "a")
			}
			if r.IntN(3) == 0 {
				b.set("x", "")
			}
			theirs, err := DescendantHashes(b.tree, depth, nodes)
			if err != nil {
				t.Fatal(err)
			}
			if err := w.Compare(a.tree, theirs); err != nil {
				t.Fatal(err)
			}
		}
		if len(w.DifferingLeaves()) > 8 {
			t.Errorf("%d leaves", len(w.DifferingLeaves()))
		}
	}
}

// Each node's hash is the sum of its children's hashes, and does not depend on insertion order.
func TestNodeHashes(t *testing.T) {
	a, b := newReplica(6), newReplica(6)
	for i := range 300 {
		a.set(fmt.Sprint(i), "x")
		b.set(fmt.Sprint(299-i), "x")
	}
	if !slices.Equal(a.tree.leaves, b.tree.leaves) {
		t.Error("the leaf hashes depend on insertion order")
	}
	for depth := range 6 {
		for i := range 1 << depth {
			var below Hash
			for _, s := range a.tree.Descendants(depth, i, 1) {
				below = below.Add(s)
			}
			if below != a.tree.NodeHash(depth, i) {
				t.Errorf("node %d at depth %d is not the sum of its children", i, depth)
			}
		}
	}
}

func TestHashEncoding(t *testing.T) {
	hashes := []Hash{{1, 2}, {}, {1 << 63, ^uint64(0)}}
	b := AppendHashes(nil, hashes...)
	if got, err := DecodeHashes(b); err != nil || !slices.Equal(got, hashes) || len(b) != len(hashes)*HashSize {
		t.Errorf("%v, %v", got, err)
	}
	if _, err := DecodeHashes(b[:17]); !errors.Is(err, ErrLength) {
		t.Error(err)
	}
}

// Input from the peer is untrusted, and must be validated.
func TestWalkRejectsInvalidInput(t *testing.T) {
	tree := New(10)
	for _, c := range []struct {
		depth int
		nodes []int
	}{{-1, []int{0}}, {10, []int{0}}, {99, nil}, {0, []int{1}}, {4, []int{-1}}, {4, []int{16}}, {4, []int{3, 3}}, {4, []int{5, 2}}} {
		if _, err := DescendantHashes(tree, c.depth, c.nodes); !errors.Is(err, ErrInvalidWalk) {
			t.Errorf("depth %d, nodes %v: %v", c.depth, c.nodes, err)
		}
	}
	w := NewWalk(10, 5)
	for _, n := range []int{0, 1, 15, 17, 1000} {
		if err := w.Compare(tree, make([]Hash, n)); !errors.Is(err, ErrInvalidWalk) {
			t.Errorf("%d hashes: %v", n, err)
		}
	}
	if err := w.Compare(New(9), make([]Hash, 16)); !errors.Is(err, ErrInvalidWalk) {
		t.Error("Compare accepted a tree of another height")
	}
}

func FuzzDescendantHashes(f *testing.F) {
	tree := New(8)
	f.Add(4, []byte{1, 2})
	f.Fuzz(func(t *testing.T, depth int, b []byte) {
		nodes := make([]int, len(b))
		for i := range b {
			nodes[i] = int(int8(b[i]))
		}
		hashes, err := DescendantHashes(tree, depth, nodes)
		if err == nil && len(hashes) != len(nodes)<<levelsPerStep(8, depth) {
			t.Errorf("%d hashes for %d nodes at depth %d", len(hashes), len(nodes), depth)
		}
	})
}

func BenchmarkHashItem(b *testing.B) {
	key, digest := make([]byte, 40), make([]byte, 16)
	for b.Loop() {
		HashItem(key, digest)
	}
}
