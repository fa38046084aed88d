package storage

import (
	"cmp"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"
)

// Metrics holds storage engine statistics. Counters start at zero on Open.
type Metrics struct {
	// DiskBytes is the database's total size on disk, and WALBytes is the write-ahead log's share.
	DiskBytes, WALBytes uint64
	// LiveBytes is the part of DiskBytes that holds data. It excludes obsolete files, the output of
	// running compactions, and the unused part of the write-ahead log.
	LiveBytes     uint64
	MemTableBytes uint64
	// CacheBytes is the size of the block cache. CacheHits and CacheMisses count its lookups.
	CacheBytes             int64
	CacheHits, CacheMisses int64
	// ItemCacheBytes is the size of the item cache. ItemCacheHits and ItemCacheMisses count its
	// lookups.
	ItemCacheBytes                 int64
	ItemCacheHits, ItemCacheMisses int64
	Flushes, Compactions           int64
	// RecordsExamined counts the records that lookups and finished scans have visited, including the
	// deleted and overwritten ones that a scan skips inside Pebble. BytesRead is their uncompressed
	// size. Neither includes compactions or hits in the item cache.
	RecordsExamined, BytesRead uint64
	// CompactionDebtBytes estimates the bytes that still need to be compacted.
	CompactionDebtBytes uint64
	// ReadAmplification is the number of SSTables that a read may have to search.
	ReadAmplification int
	// LevelZeroTables is the number of L0 SSTables. It grows when compactions fall behind.
	LevelZeroTables int64
	// WALBytesWritten, BytesFlushed and BytesCompacted count the bytes written to the write-ahead log,
	// by flushes, and by compactions. They include blob files, but not blob file rewrites.
	WALBytesWritten, BytesFlushed, BytesCompacted uint64
	// WriteDelay is the total time for which writes were delayed because compactions were behind.
	WriteDelay time.Duration
	// Fsync is the latency of the log's fsyncs.
	Fsync LatencyHistogram
}

// LatencyHistogram is a histogram of durations.
type LatencyHistogram struct {
	Count uint64
	Sum   time.Duration
	// Buckets maps each upper bound, in seconds, to the cumulative number of samples.
	Buckets map[float64]uint64
}

// Metrics returns the current statistics, or the zero value if the store is closed. While a
// disk stall blocks another call, it returns the previous statistics, so that the node can still be
// monitored.
func (s *Store) Metrics() Metrics {
	reads := &s.engine.stalls.metricReads
	if s.Stalls().Duration() > 0 && reads.isPending() {
		return *cmp.Or(s.engine.lastMetrics.Load(), &Metrics{})
	}
	reads.begin()
	defer reads.end()
	m := s.engine.readMetrics()
	s.engine.lastMetrics.Store(&m)
	return m
}

func (e *engine) readMetrics() Metrics {
	if e.ops.enter() != nil {
		return Metrics{}
	}
	defer e.ops.exit()
	m := dbOf(e).Metrics()
	var flushed, compacted uint64
	live := m.WAL.Size + m.BlobFiles.LiveSize
	for _, l := range m.Levels {
		live += uint64(l.TablesSize)
		flushed += l.TableBytesFlushed + l.BlobBytesFlushed
		// Pebble includes flushed blob bytes in BlobBytesCompacted.
		compacted += l.TableBytesCompacted + l.BlobBytesCompacted - l.BlobBytesFlushed
	}
	return Metrics{
		DiskBytes: diskBytes(m), WALBytes: m.WAL.PhysicalSize, LiveBytes: live,
		MemTableBytes: m.MemTable.Size,
		CacheBytes:    m.BlockCache.Size, CacheHits: m.BlockCache.Hits, CacheMisses: m.BlockCache.Misses,
		ItemCacheBytes: e.cache.bytes.Load(), ItemCacheHits: e.cache.hits.Load(),
		ItemCacheMisses: e.cache.misses.Load(),
		Flushes:         m.Flush.Count, Compactions: m.Compact.Count,
		RecordsExamined: e.reads.records.Load(), BytesRead: e.reads.bytes.Load(),
		CompactionDebtBytes: m.Compact.EstimatedDebt,
		ReadAmplification:   m.ReadAmp(), LevelZeroTables: m.Levels[0].TablesCount,
		WALBytesWritten: m.WAL.BytesWritten, BytesFlushed: flushed, BytesCompacted: compacted,
		WriteDelay: time.Duration(e.throttle.totalDelay.Load()),
		Fsync:      latencyFromHistogram(m.LogWriter.FsyncLatency),
	}
}

// diskBytes corrects m.DiskSpaceUsage, which omits the blob files that existed before Open.
func diskBytes(m *pebble.Metrics) uint64 {
	return m.DiskSpaceUsage() - m.BlobFiles.Local.LiveSize + m.BlobFiles.LiveSize
}

// latencyFromHistogram converts a Pebble histogram, whose unit is nanoseconds.
func latencyFromHistogram(h prometheus.Histogram) LatencyHistogram {
	var m dto.Metric
	if h == nil || h.Write(&m) != nil {
		return LatencyHistogram{}
	}
	l := LatencyHistogram{
		Count:   m.GetHistogram().GetSampleCount(),
		Sum:     time.Duration(m.GetHistogram().GetSampleSum()),
		Buckets: make(map[float64]uint64, len(m.GetHistogram().GetBucket())),
	}
	for _, b := range m.GetHistogram().GetBucket() {
		l.Buckets[b.GetUpperBound()/float64(time.Second)] = b.GetCumulativeCount()
	}
	return l
}
