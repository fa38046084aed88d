package config

import (
	"errors"
	"fmt"
	"log/slog"
	"math"
	"runtime/debug"
	"strconv"
	"strings"

	"github.com/starling-db/starling/internal/base/sysmem"
)

// AutoSize, as the value of Config.CacheBytes or Config.ItemCacheBytes, derives the size of that
// cache from the available memory. Its text form is "auto". No other setting accepts it.
const AutoSize Bytes = math.MinInt64

const (
	// minAutoCacheSize and maxAutoCacheSize bound an automatic cache size. The maximum is the largest cache
	// that the storage package accepts.
	minAutoCacheSize, maxAutoCacheSize Bytes = 4 << 20, 1 << 40
	// minAssumedGOGC is the lowest GOGC value that automatic cache sizing assumes: the heap must be
	// able to grow by this percentage between collections. It also applies with GOGC=off, where
	// only GOMEMLIMIT triggers collections.
	minAssumedGOGC = 25
	// maxMemory32Bit is the memory that a 32-bit process can address on all operating systems.
	maxMemory32Bit = 2 << 30
)

// parseCacheSize parses "auto" or a size.
func parseCacheSize(text string) (Bytes, error) {
	if strings.EqualFold(strings.TrimSpace(text), "auto") {
		return AutoSize, nil
	}
	size, err := ParseBytes(text)
	if err != nil {
		return 0, fmt.Errorf("%w (or use auto)", err)
	}
	return size, nil
}

func formatCacheSize(size Bytes) string {
	if size == AutoSize {
		return "auto"
	}
	return size.String()
}

// SizeCaches returns a copy of a valid Config in which each AutoSize is replaced by a size, and logs
// the result. The sizes derive from the lowest of the machine's memory, the cgroup limit and
// GOMEMLIMIT, and assume that the process runs a single node. gcPercent is the GOGC value that will
// apply when the caches are full. SizeCaches fails if the memory is unknown or too small.
//
// node.Start calls SizeCaches with the current GOGC, so most programs do not need to.
func (c Config) SizeCaches(gcPercent int, log *slog.Logger) (Config, error) {
	if c.CacheBytes != AutoSize && c.ItemCacheBytes != AutoSize {
		return c, nil
	}
	memory := availableMemory()
	sized, err := c.fitCaches(memory, gcPercent)
	if err != nil {
		return c, err
	}
	log.Info("sized caches automatically",
		"cache_bytes", sized.CacheBytes.String(), "item_cache_bytes", sized.ItemCacheBytes.String(),
		"auto", c.autoSizedSettings(), "memory", floorMiB(Bytes(memory.Bytes)).String(), "source", memory.Source,
		"gc_percent", gcPercent)
	return sized, nil
}

// availableMemory returns the lowest known bound on the memory of this process.
func availableMemory() sysmem.Limit {
	system := sysmem.Read()
	memory := system.Machine.Min(system.Cgroup)
	if limit := debug.SetMemoryLimit(-1); limit < math.MaxInt64 { // a negative argument only reads
		memory = memory.Min(sysmem.Limit{Bytes: uint64(limit), Source: "GOMEMLIMIT"})
	}
	if strconv.IntSize == 32 && memory.Bytes > maxMemory32Bit {
		memory = sysmem.Limit{Bytes: maxMemory32Bit, Source: "32-bit address space"}
	}
	return memory
}

// fitCaches subtracts any explicit cache size from cacheBudget, and divides the rest equally among
// the caches that are set to AutoSize. It performs no I/O.
func (c Config) fitCaches(memory sysmem.Limit, gcPercent int) (Config, error) {
	keys := c.autoSizedSettings()
	if memory.Bytes == 0 {
		return c, errors.New(keys + ": auto is not available because the amount of memory cannot be " +
			"determined on this system: set a size such as 256MiB, or set GOMEMLIMIT")
	}
	budget := c.cacheBudget(Bytes(memory.Bytes), gcPercent)
	var auto []*Bytes
	for _, size := range []*Bytes{&c.CacheBytes, &c.ItemCacheBytes} {
		if *size == AutoSize {
			auto = append(auto, size)
		} else {
			budget -= *size
		}
	}
	for _, size := range auto {
		share := floorMiB(max(budget, 0) / Bytes(len(auto)))
		if share < minAutoCacheSize {
			return c, fmt.Errorf("%s: %s of memory (%s) is too little for auto, which needs %s per cache and has "+
				"%s: provide more memory, lower --memtable-bytes or an explicit cache size, "+
				"or replace auto with a size",
				keys, floorMiB(Bytes(memory.Bytes)), memory.Source, minAutoCacheSize, share)
		}
		*size = min(share, maxAutoCacheSize)
	}
	return c, nil
}

// cacheBudget returns the memory left for both caches together, which can be negative.
//
// The Go heap may peak at 5/8 of the memory. The other 3/8 is for the OS page cache, which counts
// toward a cgroup limit, and for fragmentation, stacks and bursts. The heap grows by gcPercent
// between collections, so the live data must be correspondingly smaller than the peak. Both caches
// and the memtables count as live data, because without cgo Pebble allocates from the Go heap.
func (c Config) cacheBudget(memory Bytes, gcPercent int) Bytes {
	peak := float64(memory) * 5 / 8
	live := Bytes(peak * 100 / float64(100+max(gcPercent, minAssumedGOGC)))
	// Set aside at most 1/8 of the memory for requests. MaxInFlightBytes is rarely reached, and its
	// default would use up a small container.
	requests := min(c.MaxInFlightBytes, memory/8)
	return live - c.heapWithoutCaches() - requests
}

// autoSizedSettings lists the settings whose value is AutoSize.
func (c Config) autoSizedSettings() string {
	var keys []string
	if c.CacheBytes == AutoSize {
		keys = append(keys, "cache-bytes")
	}
	if c.ItemCacheBytes == AutoSize {
		keys = append(keys, "item-cache-bytes")
	}
	return strings.Join(keys, ", ")
}

func floorMiB(size Bytes) Bytes { return size >> 20 << 20 }
