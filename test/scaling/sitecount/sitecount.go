// Package sitecount counts how often an instrumented build passes lines of code.
package sitecount

import (
	"sync"
	"sync/atomic"
)

var (
	mu     sync.Mutex
	counts map[string]int // nil outside During
	active atomic.Bool    // spares Add the lock while counts is nil
)

// Add records that a goroutine has passed a site.
func Add(site string) {
	if !active.Load() {
		return
	}
	mu.Lock()
	defer mu.Unlock()
	if counts != nil {
		counts[site]++
	}
}

// During returns the counts of all goroutines while f runs. Calls must not overlap.
func During(f func()) map[string]int {
	result := map[string]int{}
	countInto(result)
	defer countInto(nil)
	f()
	return result
}

func countInto(m map[string]int) {
	mu.Lock()
	defer mu.Unlock()
	counts = m
	active.Store(m != nil)
}
