package servercmd

import (
	"log/slog"
	"math"
	"runtime/debug"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/starling-db/starling/internal/base/sysmem"
	"github.com/starling-db/starling/node/config"
)

// processMemory derives the settings of the garbage collector from a node's long-lived memory.
type processMemory struct {
	config config.Config
	// external is the part of config.HeapTarget that the Go runtime neither allocates nor counts.
	external config.Bytes
	leaves   atomic.Int64 // the memory of the Merkle leaves

	// applyLimit sets the following fields if the process has a limit.
	budgeted   config.Bytes  // MemoryBudget.GoLimit
	gomemlimit *config.Bytes // nil if the variable is not set
}

func newProcessMemory(c config.Config, usesMalloc bool) *processMemory {
	m := &processMemory{config: c}
	if usesMalloc {
		m.external = c.CacheBytes + 3*c.MemTableBytes
	}
	return m
}

// target returns the memory of the full caches, the memtables and the Merkle leaves.
func (m *processMemory) target() uint64 {
	return uint64(m.config.HeapTarget()) + uint64(m.leaves.Load())
}

// softLimit returns the soft limit for the Go runtime.
func (m *processMemory) softLimit() config.Bytes {
	// Stay at least 25% above the target. If long-lived memory alone could reach the limit, the garbage
	// collector would run continuously.
	total := max(m.budgeted, config.Bytes(m.target()*5/4))
	switch {
	case m.gomemlimit == nil:
		return total - m.external
	case *m.gomemlimit == math.MaxInt64: // off
		return math.MaxInt64
	default: // GOMEMLIMIT stays as it is, unless it leaves no space for the external memory
		return min(*m.gomemlimit, max(*m.gomemlimit, total)-m.external)
	}
}

// setLeaves records the current memory of the Merkle leaves.
func (m *processMemory) setLeaves(bytes int64) {
	before := m.softLimit()
	m.leaves.Store(bytes)
	if after := m.softLimit(); m.budgeted > 0 && after != before {
		debug.SetMemoryLimit(int64(after))
	}
}

// followLeaves passes the result of size to setLeaves every second, until stop is called.
func (m *processMemory) followLeaves(size func() int64) (stop func()) {
	done := make(chan struct{})
	var follower sync.WaitGroup
	follower.Go(func() {
		for {
			m.setLeaves(size())
			select {
			case <-time.After(time.Second):
			case <-done:
				return
			}
		}
	})
	return func() {
		close(done)
		follower.Wait()
	}
}

// applyLimit derives the node's memory budget and the Go runtime's soft memory limit from
// limit, the process's memory limit, and logs them. It does nothing if the process has no limit. If
// GOMEMLIMIT is set, the budget shrinks to fit if necessary.
// nodeLimit is the value for node.Options.MemoryLimit. When the node has stopped, the caller must
// call restore to reinstate the previous soft limit.
func (m *processMemory) applyLimit(
	limit sysmem.Limit, hasGOMEMLIMIT bool, log *slog.Logger,
) (nodeLimit config.Bytes, restore func()) {
	if limit.Bytes == 0 {
		return 0, func() {}
	}
	c := m.config
	budget := c.MemoryBudget(config.Bytes(limit.Bytes))
	previous := debug.SetMemoryLimit(-1) // a negative argument reads the limit without changing it
	m.budgeted = budget.GoLimit
	if hasGOMEMLIMIT {
		m.gomemlimit = new(config.Bytes(previous))
	}
	debug.SetMemoryLimit(int64(m.softLimit()))
	goLimit := "off"
	if hasGOMEMLIMIT && config.Bytes(previous) < budget.GoLimit-m.external {
		soft := config.Bytes(previous) + m.external
		// GOMEMLIMIT is lower than the soft limit that the budget assumes. A budget's soft limit is
		// 4/5 of its total, so recompute the budget for a total of 5/4 of GOMEMLIMIT.
		budget, limit.Source = c.MemoryBudget(max(soft+soft/4, 1)), "GOMEMLIMIT"
	}
	if soft := debug.SetMemoryLimit(-1); soft < math.MaxInt64 {
		goLimit = formatWholeMiB(config.Bytes(soft))
	}
	log.Info("derived the memory budget from the memory limit",
		"limit", formatWholeMiB(budget.Limit), "source", limit.Source, "go_limit", goLimit, "budget", budget,
		"outside_go_heap", formatWholeMiB(m.external))
	if budget.Shortfall > 0 {
		log.Warn("the caches and memtables leave too little of the memory limit for requests, so the node may be "+
			"killed under load; raise the limit, or lower --cache-bytes, --item-cache-bytes, --memtable-bytes or "+
			"--max-value-bytes",
			"limit", formatWholeMiB(budget.Limit), "caches_and_memtables", formatWholeMiB(c.HeapTarget()),
			"shortfall", formatWholeMiB(budget.Shortfall))
	}
	if c.MaxInFlightBytes != config.Default().MaxInFlightBytes && budget.LargeRequests < c.MaxInFlightBytes {
		log.Warn("the memory limit lowers --max-in-flight-bytes for large requests; raise the limit or lower "+
			"the cache sizes", "configured", c.MaxInFlightBytes.String(), "effective", budget.LargeRequests.String())
	}
	return budget.Limit, func() { debug.SetMemoryLimit(previous) }
}

// formatWholeMiB formats a size, rounded up to a multiple of 1 MiB.
func formatWholeMiB(size config.Bytes) string { return ((size + 1<<20 - 1) >> 20 << 20).String() }

// pebbleUsesMalloc reports whether Pebble's block cache and memtables lie outside the Go heap. With the race
// detector, Pebble chooses its allocator at random. Wrongly assuming malloc would leave the heap too little.
func pebbleUsesMalloc() bool {
	info, ok := debug.ReadBuildInfo()
	return ok && slices.Contains(info.Settings, debug.BuildSetting{Key: "CGO_ENABLED", Value: "1"}) &&
		!slices.Contains(info.Settings, debug.BuildSetting{Key: "-race", Value: "true"})
}
