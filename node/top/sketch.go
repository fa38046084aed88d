package top

import (
	"container/heap"
	"slices"
)

// load is an amount of work.
type load struct{ requests, bytes, writes uint64 }

func (l load) plus(o load) load {
	return load{l.requests + o.requests, l.bytes + o.bytes, l.writes + o.writes}
}

// itemID identifies an item. The token stands for the whole partition key.
type itemID struct {
	bucket, token         uint64
	partitionKey, sortKey string // at most maxKeyBytes each
	truncated             bool
}

// sketch finds the heaviest items of a weighted stream with the Space-Saving algorithm (Metwally,
// Agrawal and El Abbadi, 2005). It retains every item with more than 1/sketchSize of the total weight.
// The zero value is empty.
type sketch struct {
	byID   map[itemID]*candidate
	byRank candidateHeap
}

const sketchSize = 512

// candidate is an item in a sketch.
type candidate struct {
	id itemID
	// weight includes the weight of the candidates that this one displaced, so it is an upper bound.
	weight    uint64
	heapIndex int

	// The remaining fields cover only the time since the item entered the sketch.
	load    load
	samples int
	users   [4]userWeight // a Space-Saving sketch of its own
}

type userWeight struct {
	name   string
	weight uint64
}

// add adds one sample, which stands for the load l.
func (s *sketch) add(id itemID, weight uint64, user string, l load) {
	if s.byID == nil {
		s.byID = make(map[itemID]*candidate)
	}
	c := s.byID[id]
	switch {
	case c != nil:
	case len(s.byRank) < sketchSize:
		c = &candidate{id: id}
		s.byID[id] = c
		heap.Push(&s.byRank, c)
	default:
		c = s.byRank[0]
		delete(s.byID, c.id)
		*c = candidate{id: id, weight: c.weight}
		s.byID[id] = c
	}
	c.weight += weight
	c.load = c.load.plus(l)
	c.samples++
	c.addUser(user, l.requests)
	heap.Fix(&s.byRank, c.heapIndex)
}

// addUser keeps c.users sorted by descending weight.
func (c *candidate) addUser(name string, weight uint64) {
	i := slices.IndexFunc(c.users[:], func(u userWeight) bool { return u.name == name })
	if i < 0 {
		i = len(c.users) - 1
	}
	c.users[i] = userWeight{name, c.users[i].weight + weight}
	for ; i > 0 && c.users[i].weight > c.users[i-1].weight; i-- {
		c.users[i], c.users[i-1] = c.users[i-1], c.users[i]
	}
}

// candidateHeap implements heap.Interface. The lightest candidate is first.
type candidateHeap []*candidate

func (h candidateHeap) Len() int           { return len(h) }
func (h candidateHeap) Less(i, j int) bool { return h[i].weight < h[j].weight }

func (h candidateHeap) Swap(i, j int) {
	h[i], h[j] = h[j], h[i]
	h[i].heapIndex, h[j].heapIndex = i, j
}

func (h *candidateHeap) Push(x any) {
	c := x.(*candidate)
	c.heapIndex = len(*h)
	*h = append(*h, c)
}

func (h *candidateHeap) Pop() any {
	last := (*h)[len(*h)-1]
	*h = (*h)[:len(*h)-1]
	return last
}
