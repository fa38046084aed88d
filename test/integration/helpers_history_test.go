package integration

import (
	"fmt"
	"slices"
	"sync"
)

// itemHistory models an item with a single writer, whose writes are identified by number. It records
// each write's causal context, and the writes that later reads must return unless they return a
// successor.
type itemHistory struct {
	mu sync.Mutex
	// predecessors maps each write to the writes that its causal context covered.
	predecessors map[int][]int
	// mustObserve holds the causally latest of the writes that were acknowledged or returned by a read.
	mustObserve []int
	// The writes that some read has returned, and the rejected writes, which no read may return.
	observedWrites, rejectedWrites map[int]bool
}

func newItemHistory() *itemHistory {
	return &itemHistory{predecessors: map[int][]int{}, observedWrites: map[int]bool{}, rejectedWrites: map[int]bool{}}
}

// beginWrite records a write before it is sent.
func (h *itemHistory) beginWrite(write int, replaces []int) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.predecessors[write] = slices.Clone(replaces)
}

// recordAck records that a write succeeded.
func (h *itemHistory) recordAck(write int) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.markRequired(write)
}

// recordRejection records that a write was definitely not applied. It returns an error if a read
// has already returned the write.
func (h *itemHistory) recordRejection(write int) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.rejectedWrites[write] = true
	if h.observedWrites[write] {
		return fmt.Errorf("write %d was refused, and a read has shown it", write)
	}
	return nil
}

// requiredWrites returns the writes that a read starting now must reflect.
func (h *itemHistory) requiredWrites() []int {
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.Clone(h.mustObserve)
}

// checkRead checks a read's result against the writes that were required when it started.
func (h *itemHistory) checkRead(required, shown []int) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, write := range shown {
		if _, known := h.predecessors[write]; !known {
			return fmt.Errorf("a read shows write %d, which was never made; all: %v", write, shown)
		}
		if h.rejectedWrites[write] {
			return fmt.Errorf("a read shows write %d, which was refused; all: %v", write, shown)
		}
		h.observedWrites[write] = true
	}
	for _, write := range required {
		if !slices.ContainsFunc(shown, func(later int) bool { return h.covers(later, write) }) {
			return fmt.Errorf("a read misses write %d, or a successor: it shows %v", write, shown)
		}
	}
	for _, write := range shown {
		h.markRequired(write)
	}
	return nil
}

// markRequired requires every later read to reflect the write. The caller must hold h.mu.
func (h *itemHistory) markRequired(write int) {
	if slices.ContainsFunc(h.mustObserve, func(other int) bool { return h.covers(other, write) }) {
		return
	}
	h.mustObserve = slices.DeleteFunc(h.mustObserve, func(other int) bool { return h.covers(write, other) })
	h.mustObserve = append(h.mustObserve, write)
}

// covers reports whether a write equals another or causally follows it. Write numbers increase
// along a causal chain.
func (h *itemHistory) covers(later, write int) bool {
	visited := map[int]bool{}
	var walk func(int) bool
	walk = func(at int) bool {
		if at == write {
			return true
		}
		if at < write || visited[at] {
			return false
		}
		visited[at] = true
		return slices.ContainsFunc(h.predecessors[at], walk)
	}
	return walk(later)
}
