//go:build unix

package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/starling-db/starling/internal/tools/spawn"
	"github.com/starling-db/starling/test/probe"
)

// samplesPerLoad is the number of times that a load samples the storage metrics. A short load takes
// at most one sample per batch.
const samplesPerLoad = 100

// runSustainedLoad writes every row the given number of times without a pause, and adds the result to
// s.loads. firstPass is the number of earlier passes.
func (s *suite) runSustainedLoad(ctx context.Context, store, phase string, firstPass, passes int) (err error) {
	data, err := newDataset(s.opts.rows, largeValueBytes)
	if err != nil {
		return err
	}
	b, err := s.openBucket(ctx, store)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, b.Close()) }()
	rows, from := passes*data.rows, firstPass*data.rows
	s.logf("%s of %s: %d rows", phase, store, rows)
	w := &sampledWriter{suite: s, store: store, bucket: b, totalRows: rows, started: time.Now()}
	rep, err := s.measureWork(store, rows, func() error { return data.eachBatch(ctx, from, from+rows, w.put) })
	if err != nil {
		return err
	}
	disk, err := diskBytes(s.clusters[store])
	if err != nil {
		return err
	}
	slices.SortFunc(w.samples, func(a, b loadSample) int { return cmp.Compare(a.Rows, b.Rows) })
	load := sustainedLoad{
		Phase: phase, Store: store, Rows: rows, RowsPerSecond: opsPerSecond(rep), ServerCPU: serverCPU(rep),
		DiskBytes: disk, LiveBytes: float64(data.rows+s.leafBucketRows) * float64(data.rowBytes()*b.replicas),
		BytesWrittenPerNode: float64(rows) * float64(data.rowBytes()*b.replicas) / float64(s.opts.nodes),
		Samples:             w.samples,
	}
	load.summarize()
	s.loads = append(s.loads, load)
	return nil
}

// sampledWriter writes batches, and samples the storage metrics at even intervals of progress.
type sampledWriter struct {
	suite     *suite
	store     string
	bucket    *bucketClient
	totalRows int
	started   time.Time

	mu          sync.Mutex
	rowsWritten int
	samples     []loadSample // not necessarily in order
}

func (w *sampledWriter) put(ctx context.Context, worker int, rows batch) (err error) {
	if err := w.bucket.put(ctx, worker, rows); err != nil {
		return err
	}
	w.mu.Lock()
	before := w.rowsWritten
	w.rowsWritten += len(rows.keys)
	sample := loadSample{Rows: w.rowsWritten, Seconds: time.Since(w.started).Seconds()}
	w.mu.Unlock()
	crossed := func(parts int) bool { return before*parts/w.totalRows != sample.Rows*parts/w.totalRows }
	if !crossed(samplesPerLoad) {
		return nil
	}
	if sample.storageSample, err = sampleStorage(ctx, w.suite.clusters[w.store]); err != nil {
		return err
	}
	if crossed(10) {
		w.suite.logf("  %d rows after %.1f s, debt %.0f MB, read amplification %.0f",
			sample.Rows, sample.Seconds, sample.CompactionDebt/1e6, sample.ReadAmplification)
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.samples = append(w.samples, sample)
	return nil
}

// scrapeAttempts is more than 1 so that one slow reply from a busy node does not end a long run.
const scrapeAttempts = 3

// scrape returns a node's metrics.
func scrape(ctx context.Context, n *spawn.Server) (metrics map[string]float64, err error) {
	for range scrapeAttempts {
		if metrics, err = probe.Metrics(ctx, n); err == nil {
			return metrics, nil
		}
	}
	return nil, fmt.Errorf("read the metrics of %s: %w", n.Name, err)
}

// sampleStorage reads the storage metrics of all nodes.
func sampleStorage(ctx context.Context, c *spawn.Cluster) (worst storageSample, err error) {
	for _, n := range c.Servers {
		metrics, err := scrape(ctx, n)
		if err != nil {
			return worst, err
		}
		debt, hasDebt := metrics["starling_storage_compaction_debt_bytes"]
		amplification, hasAmplification := metrics["starling_storage_read_amplification"]
		if !hasDebt || !hasAmplification {
			return worst, fmt.Errorf("%s does not report compaction debt and read amplification", n.Name)
		}
		worst = worst.max(storageSample{CompactionDebt: debt, ReadAmplification: amplification})
	}
	return worst, nil
}

// diskBytes returns the total size of the files in the nodes' data directories.
func diskBytes(c *spawn.Cluster) (total float64, err error) {
	for _, n := range c.Servers {
		size, err := dirBytes(n.Dir)
		if err != nil {
			return 0, err
		}
		total += size
	}
	return total, nil
}

// dirBytes returns the total size of the files under dir.
func dirBytes(dir string) (total float64, err error) {
	err = filepath.WalkDir(dir, func(_ string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		info, err := entry.Info()
		if errors.Is(err, fs.ErrNotExist) {
			return nil // a compaction has deleted the file
		}
		if err == nil {
			total += float64(info.Size())
		}
		return err
	})
	return total, err
}
