package history

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
)

// Coverage counts what the checks of one or more runs have examined, so that a check that examines
// nothing does not pass unnoticed. Its methods are safe for concurrent use, and those that count do
// nothing on a nil receiver.
type Coverage struct {
	mu sync.Mutex
	// Judged holds, by checker, the number of cases in which it would have reported a wrong result.
	Judged map[string]int
	// Excused holds, by checker and reason, the number of cases that it exempted from its guarantee.
	Excused map[string]map[string]int
	// Reached holds how often each rare path was taken.
	Reached map[string]int
}

// Judge records that a checker has held n cases to its guarantee.
func (c *Coverage) Judge(checker string, n int) {
	c.update(func() { c.Judged[checker] += n })
}

// Excuse records that a checker has exempted n cases. The reason is a short, constant phrase.
func (c *Coverage) Excuse(checker, reason string, n int) {
	if n == 0 {
		return
	}
	c.update(func() {
		if c.Excused[checker] == nil {
			c.Excused[checker] = map[string]int{}
		}
		c.Excused[checker][reason] += n
		c.Judged[checker] += 0 // a checker that only excuses is listed too
	})
}

// Reach records that a rare path was taken n times.
func (c *Coverage) Reach(path string, n int) {
	c.update(func() { c.Reached[path] += n })
}

func (c *Coverage) update(f func()) {
	if c == nil {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.Judged == nil {
		c.Judged, c.Excused, c.Reached = map[string]int{}, map[string]map[string]int{}, map[string]int{}
	}
	f()
}

// Add adds the counts of other, which must no longer change, and prefixes its checkers' names.
func (c *Coverage) Add(prefix string, other *Coverage) {
	if other == nil {
		return
	}
	for checker, n := range other.Judged {
		c.Judge(prefix+checker, n)
	}
	for checker, reasons := range other.Excused {
		for reason, n := range reasons {
			c.Excuse(prefix+checker, reason, n)
		}
	}
	for path, n := range other.Reached {
		c.Reach(path, n)
	}
}

// String returns one line for each checker and each path.
func (c *Coverage) String() string {
	var b strings.Builder
	c.update(func() {
		for _, checker := range slices.Sorted(maps.Keys(c.Judged)) {
			fmt.Fprintf(&b, "checker %s: %d judged", checker, c.Judged[checker])
			for _, reason := range slices.Sorted(maps.Keys(c.Excused[checker])) {
				fmt.Fprintf(&b, ", %d excused (%s)", c.Excused[checker][reason], reason)
			}
			b.WriteByte('\n')
		}
		for _, path := range slices.Sorted(maps.Keys(c.Reached)) {
			fmt.Fprintf(&b, "path %s: %d\n", path, c.Reached[path])
		}
	})
	return b.String()
}
