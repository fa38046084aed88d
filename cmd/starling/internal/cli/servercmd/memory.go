package servercmd

import (
	"log/slog"
	"math"
	"runtime/debug"

	"github.com/starling-db/starling/internal/sysmem"
	"github.com/starling-db/starling/node/config"
)

// applyMemoryLimit derives the node's memory budget and the Go runtime's soft memory limit from
// limit, the process's memory limit, and logs them. It does nothing if the process has no limit. If
// GOMEMLIMIT is set, the soft limit stays as it is, and the budget shrinks to fit if necessary.
// nodeLimit is the value for node.Options.MemoryLimit. When the node has stopped, the caller must
// call restore to reinstate the previous soft limit.
func applyMemoryLimit(
	c config.Config, limit sysmem.Limit, hasGOMEMLIMIT bool, log *slog.Logger,
) (nodeLimit config.Bytes, restore func()) {
	if limit.Bytes == 0 {
		return 0, func() {}
	}
	budget := c.MemoryBudget(config.Bytes(limit.Bytes))
	previous := debug.SetMemoryLimit(-1) // a negative argument reads the limit without changing it
	goLimit := "off"
	if !hasGOMEMLIMIT {
		// Keep the soft limit at least 25% above the heap size with full caches. If the caches
		// alone could reach the limit, the garbage collector would run continuously.
		debug.SetMemoryLimit(int64(max(budget.GoLimit, c.HeapTarget()+c.HeapTarget()/4)))
	} else if soft := config.Bytes(previous); soft < budget.GoLimit {
		// GOMEMLIMIT is lower than the soft limit that the budget assumes. A budget's soft limit is
		// 4/5 of its total, so recompute the budget for a total of 5/4 of GOMEMLIMIT.
		budget, limit.Source = c.MemoryBudget(max(soft+soft/4, 1)), "GOMEMLIMIT"
	}
	if soft := debug.SetMemoryLimit(-1); soft < math.MaxInt64 {
		goLimit = formatWholeMiB(config.Bytes(soft))
	}
	log.Info("derived the memory budget from the memory limit",
		"limit", formatWholeMiB(budget.Limit), "source", limit.Source, "go_limit", goLimit, "budget", budget)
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
