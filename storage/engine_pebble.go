package storage

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/bloom"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// pebbleFormat is pinned so that upgrading Pebble cannot make a directory unreadable to the
// previous release. Raising it requires raising MaxDirFormat.
const pebbleFormat = pebble.FormatValueSeparation

// bloomBitsPerKey is the number of Bloom filter bits per key. The false positive rate is about 1%,
// so the first write of an item rarely needs a disk read.
const bloomBitsPerKey = 10

func pebbleOptions(o Options, fs *failStopFS, h *health, cache *pebble.Cache) *pebble.Options {
	po := &pebble.Options{
		Cache:                       cache,
		FS:                          fs,
		FormatMajorVersion:          pebbleFormat,
		MemTableSize:                uint64(o.MemTableBytes),
		MemTableStopWritesThreshold: 4,
		L0StopWritesThreshold:       1000,
		LBaseMaxBytes:               baseLevelBytes,
		MaxOpenFiles:                o.MaxOpenFiles,
		BytesPerSync:                512 << 10,
		WALBytesPerSync:             512 << 10,
		CompactionConcurrencyRange:  fs.scheduler.concurrencyRange,
		Logger:                      pebbleLogger{h},
		EventListener:               pebbleEvents(h, fs.valueSeparation),
	}
	// A flush writes one blob file per table. With Pebble's default table size of 2 MiB, a few GiB
	// of data would exceed the limit on open files. Lower levels keep their default sizes, so that
	// a compaction fits in the disk reserve.
	po.TargetFileSizes[0], po.TargetFileSizes[1], po.TargetFileSizes[2] = 8<<20, 8<<20, 8<<20
	setL0Thresholds(po, 0) // until updateL0Deferral runs
	po.Experimental.CompactionScheduler = fs.scheduler
	po.Experimental.SpanPolicyFunc = fs.space.spanPolicy
	po.Experimental.ValueSeparationPolicy = fs.valueSeparation.currentPolicy
	// Use small blocks. Reads are point lookups of scattered hot items, so most of a large block
	// would be read and cached needlessly.
	for i := range po.Levels {
		po.Levels[i].FilterPolicy = bloom.FilterPolicy(bloomBitsPerKey)
		po.Levels[i].BlockSize = 4 << 10
	}
	po.LBaseMaxBytes >>= o.levelSizeShift
	for i := 1; i < len(po.TargetFileSizes); i++ {
		po.TargetFileSizes[i] >>= o.levelSizeShift
	}
	return po
}

// slowDiskThreshold is the duration above which a write or fsync is logged as slow.
const slowDiskThreshold = 5 * time.Second

// withSlowDiskLogging wraps fs to log slow operations, and returns a Closer that stops the
// monitoring. Only the real file system is wrapped, because test file systems can stall under a
// fake clock.
func withSlowDiskLogging(fs vfs.FS, h *health) (vfs.FS, io.Closer) {
	if _, isPrivate := fs.(privateFS); !isPrivate && fs != vfs.Default {
		return fs, nil
	}
	return vfs.WithDiskHealthChecks(yielding(fs), slowDiskThreshold, nil, func(i vfs.DiskSlowInfo) {
		h.logger.Warn("slow disk operation", "operation", i.OpType.String(), "file", i.Path, "duration", i.Duration)
	})
}

// pebbleEvents returns the listener for Pebble's errors, blob file rewrites and write stalls.
func pebbleEvents(h *health, sep *valueSeparation) *pebble.EventListener {
	l := &pebble.EventListener{
		// Pebble retries failed background work in a tight loop. Such work never fails on a healthy
		// disk, so fail the store instead.
		BackgroundError: func(err error) { _ = h.fail(fmt.Errorf("background operation failed: %w", err)) },
		DataCorruption: func(i pebble.DataCorruptionInfo) {
			_ = h.fail(fmt.Errorf("corrupt file %s: %w", i.Path, i.Details))
		},
		BlobFileRewriteBegin: sep.onRewriteBegin,
		BlobFileRewriteEnd:   func(i pebble.BlobFileRewriteInfo) { sep.onRewriteEnd(i, h) },
		WriteStallBegin: func(i pebble.WriteStallBeginInfo) {
			h.logger.Warn("write stall: writes are blocked until the storage engine catches up", "reason", i.Reason)
		},
		WriteStallEnd: func() { h.logger.Info("write stall ended") },
	}
	l.EnsureDefaults(pebbleLogger{h})
	return l
}

// pebbleLogger forwards Pebble's messages to slog.
type pebbleLogger struct{ health *health }

func (l pebbleLogger) Infof(format string, args ...any) {
	// Pebble logs every flush and log file, so skip the formatting unless debug logging is on.
	if l.health.logger.Enabled(context.Background(), slog.LevelDebug) {
		l.health.logger.Debug(fmt.Sprintf(format, args...), pebbleSourceAttr)
	}
}

func (l pebbleLogger) Errorf(format string, args ...any) {
	l.health.logger.Error(fmt.Sprintf(format, args...), pebbleSourceAttr)
}

// Fatalf fails the store and returns, so that the process can shut down in an orderly way. Pebble
// does not expect the call to return, but failStopFS keeps its further writes off the disk.
func (l pebbleLogger) Fatalf(format string, args ...any) {
	_ = l.health.fail(fmt.Errorf("pebble: "+format, args...))
}
