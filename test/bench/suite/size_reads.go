//go:build unix

package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/tools/bench"
)

const (
	// leafBucketName is the bucket of leafRead, in which about 1,000 items share each Merkle leaf.
	leafBucketName = "leaves"
	// maxErrorFraction is the share of failed operations that invalidates a run, as in `starling bench`.
	maxErrorFraction = 0.01
	httpTimeout      = 10 * time.Second
)

// nextSeed returns a new seed. A repeated one would choose the same keys again, and find them in the caches.
func (s *suite) nextSeed() int {
	s.numSizeRuns++
	return s.numSizeRuns
}

// benchLoadedRows runs `starling bench` on the rows that the size suite has loaded.
func (s *suite) benchLoadedRows(ctx context.Context, store, workload, distribution string, more ...string) (report, error) {
	flags := append([]string{"--skip-load", "--seed", strconv.Itoa(s.nextSeed())}, more...)
	return s.runStarlingBench(ctx, store, workload, distribution, flags...)
}

// measureUniformReads reads random rows with the Go client of the store's own binary.
func (s *suite) measureUniformReads(ctx context.Context, store string) (report, error) {
	if store == storePebble {
		return s.measureOperations(ctx, store, readsOnly, s.barePebble.get)
	}
	// The warm-up is a separate command, because its records must not be counted.
	if s.opts.warmup > 0 {
		_, err := s.benchLoadedRows(ctx, store, "c", "uniform", "--warmup", "0s", "--duration", s.opts.warmup.String())
		if err != nil {
			return report{}, err
		}
	}
	return s.countRecords(ctx, store, func() (report, error) {
		return s.benchLoadedRows(ctx, store, "c", "uniform", "--warmup", "0s")
	})
}

// measureCachedReads reads among as many rows as fill a quarter of the item cache.
func (s *suite) measureCachedReads(ctx context.Context, store string) (report, error) {
	rows := min(s.opts.rows, s.opts.cacheMiB<<20/4/largeValueBytes)
	return s.benchLoadedRows(ctx, store, "c", "uniform", "--items", strconv.Itoa(rows))
}

// measureHTTPReads reads random rows through the HTTP API. Each client uses one node.
func (s *suite) measureHTTPReads(ctx context.Context, store string) (report, error) {
	c := &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: s.opts.clients}, Timeout: httpTimeout}
	defer c.CloseIdleConnections()
	addrs := s.apiAddrs[store]
	return s.measureOperations(ctx, store, readsOnly, func(ctx context.Context, worker int, op bench.Op) error {
		url := fmt.Sprintf("http://%s/v1/buckets/%s/items/%s?r=quorum&strict=true",
			addrs[worker%len(addrs)], bucketName, op.Key.Partition)
		req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
		if err != nil {
			return err
		}
		resp, err := c.Do(req)
		if err != nil {
			return err
		}
		if _, err = io.Copy(io.Discard, resp.Body); resp.StatusCode != http.StatusOK {
			err = errors.New(resp.Status)
		}
		return errors.Join(err, resp.Body.Close())
	})
}

// loadLeafBucket stores the rows a second time, in a bucket in which they share partition keys.
func (s *suite) loadLeafBucket(ctx context.Context, store string) (err error) {
	s.logf("load of %s: %d rows in large Merkle leaves", store, s.opts.rows)
	keys, err := bench.NewKeySpace(uint64(s.opts.rows), true, 0)
	if err != nil {
		return err
	}
	b, err := s.openNamedBucket(ctx, store, leafBucketName)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, b.Close()) }()
	data := dataset{rows: s.opts.rows, keys: keys, values: bench.NewValueGenerator(largeValueBytes, 1)}
	if err := data.eachBatch(ctx, 0, data.rows, b.put); err != nil {
		return err
	}
	s.leafBucketRows = data.rows
	return s.awaitIdle(ctx, store)
}

// measureLeafReads reads and deletes random rows of the bucket with large leaves.
func (s *suite) measureLeafReads(ctx context.Context, store string) (_ report, err error) {
	b, err := s.openNamedBucket(ctx, store, leafBucketName)
	if err != nil {
		return report{}, err
	}
	defer func() { err = errors.Join(err, b.Close()) }()
	workload := readShare(95)
	workload.UsesSortKeys = true
	return s.measureOperations(ctx, store, workload, func(ctx context.Context, _ int, op bench.Op) (err error) {
		if op.Kind == bench.Read {
			_, err = b.Get(ctx, b.name, clientKey(op.Key), client.Strict(), client.R(client.Quorum))
		} else {
			_, err = b.Delete(ctx, b.name, clientKey(op.Key), client.Strict(), client.W(client.Quorum))
		}
		return err
	})
}

func clientKey(k bench.Key) client.Key { return client.Key{Partition: k.Partition, Sort: k.Sort} }

// measureScan scans the first rows of the bucket.
func (s *suite) measureScan(ctx context.Context, store string) (_ report, err error) {
	rows := min(s.opts.scanRows, s.opts.rows)
	if store == storePebble {
		return s.measureWork(store, rows, func() error { return s.barePebble.scan(rows) })
	}
	b, err := s.openBucket(ctx, store)
	if err != nil {
		return report{}, err
	}
	defer func() { err = errors.Join(err, b.Close()) }()
	return s.countRecords(ctx, store, func() (report, error) {
		return s.measureWork(store, rows, func() error { return b.scan(ctx, rows) })
	})
}

var readsOnly = readShare(100)

// readShare returns a workload on uniformly chosen rows, with the given percentage of reads. The other
// operations are updates.
func readShare(percent int) bench.Workload {
	w := bench.Workload{Distribution: bench.Uniform}
	w.Mix[bench.Read], w.Mix[bench.Update] = percent, 100-percent
	return w
}

// warmUpRunner returns a load generator in this process that has run for --warmup. A rate of 0 means
// no limit.
func (s *suite) warmUpRunner(
	ctx context.Context, w bench.Workload, rate float64, execute bench.ExecuteFunc,
) (*bench.Runner, error) {
	keys, err := bench.NewKeySpace(uint64(s.opts.rows), w.UsesSortKeys, 0)
	if err != nil {
		return nil, err
	}
	runner, err := bench.NewRunner(bench.Options{
		Workload: w, Items: keys, Values: bench.NewValueGenerator(largeValueBytes, 1), Workers: s.opts.clients,
		OpsPerSecond: rate, Seed: uint64(s.nextSeed()), Execute: execute, ErrorKind: error.Error,
	})
	if err != nil {
		return nil, err
	}
	runner.Run(ctx, s.opts.warmup)
	return runner, ctx.Err()
}

// measureOperations runs a workload in this process for --duration, at --rate.
func (s *suite) measureOperations(
	ctx context.Context, store string, w bench.Workload, execute bench.ExecuteFunc,
) (report, error) {
	runner, err := s.warmUpRunner(ctx, w, float64(s.opts.rate), execute)
	if err != nil {
		return report{}, err
	}
	return s.countRecords(ctx, store, func() (report, error) {
		var result *bench.Result
		// For a million rows, measureWork reports the total CPU time.
		total, err := s.measureWork(store, 1e6, func() error {
			result = runner.Run(ctx, s.opts.duration)
			if result.ErrorFraction() > maxErrorFraction {
				return fmt.Errorf("%d of %d operations failed: %.500s",
					result.Total.Failed, result.Attempts(), fmt.Sprint(result.Total.Errors))
			}
			return ctx.Err()
		})
		return report{Result: result, ServerCPU: new(bench.PerMillionOps(serverCPU(total), result.Total.Succeeded))}, err
	})
}
