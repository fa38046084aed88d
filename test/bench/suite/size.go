//go:build unix

package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"syscall"

	"github.com/starling-db/starling/internal/tools/spawn"
)

// Measurements of the size suite.
const (
	uniformRead   = "uniform-read"
	zipfianRead   = "zipfian-read"
	cachedRead    = "cached-read"
	httpRead      = "http-read"
	scanRows      = "scan"
	coldRead      = "cold-read"
	coldHTTPRead  = "cold-http-read"
	coldScan      = "cold-scan"
	fullSpeedJoin = "join"
	differingJoin = "differing-join"
	rebuildNode   = "rebuild"
	loadedJoin    = "loaded-join"
	reclaimDisk   = "reclaim"
	leafRead      = "leaf-read"
	rangeQuery    = "range-query"
	mixedQuery    = "mixed-query"
	queueCycle    = "queue"
	coldUpdate    = "cold-update"
	uniformUpdate = "uniform-update"
	zipfianUpdate = "zipfian-update"
	// rescanRows repeats scanRows on the current build after the overwrites.
	rescanRows = "rescan"
)

var (
	// allSizeMeasurements lists writes last, so that the others do not pay for their compactions.
	allSizeMeasurements = slices.Concat(
		[]string{uniformRead, zipfianRead, cachedRead, httpRead, scanRows, coldRead, coldHTTPRead, coldScan},
		copyMeasurements, []string{rangeQuery, mixedQuery, queueCycle, leafRead, uniformUpdate, zipfianUpdate, coldUpdate})
	// defaultSizeMeasurements run if --measure is not set.
	defaultSizeMeasurements = []string{uniformRead, zipfianRead, scanRows, uniformUpdate, zipfianUpdate}
	// sizeMeasurements lists the measurements in which all builds do the same work, so that their throughput
	// and CPU time are comparable.
	sizeMeasurements = slices.DeleteFunc(slices.Clone(allSizeMeasurements), func(name string) bool {
		return name == loadedJoin || name == reclaimDisk
	})
	// copyMeasurements change the cluster, so each of their runs uses a copy of it.
	copyMeasurements = []string{fullSpeedJoin, differingJoin, rebuildNode, loadedJoin, reclaimDisk}
)

func isCold(name string) bool { return strings.HasPrefix(name, "cold-") }

func usesHTTP(name string) bool { return name == httpRead || name == coldHTTPRead }

func runsOnCopy(name string) bool { return slices.Contains(copyMeasurements, name) }

// runsOnPebble reports whether bare Pebble has an equivalent of a measurement of the size suite.
func runsOnPebble(name string) bool {
	return slices.Contains([]string{uniformRead, coldRead, scanRows, coldScan, fullSpeedJoin}, name)
}

// measureSize runs the size suite, which measures a data set much larger than the caches.
//
// Each cluster is suspended with SIGSTOP while the other is measured. Its compactions therefore
// take no CPU time or disk bandwidth from the other store, and count toward its own next
// measurement, as under continuous load. Waiting for compactions to finish between measurements
// would hide their cost.
func (s *suite) measureSize(ctx context.Context) error {
	for _, store := range s.opts.stores {
		if err := s.loadStore(ctx, store); err != nil {
			return fmt.Errorf("load %s: %w", store, err)
		}
	}
	for _, name := range s.opts.measurements {
		if err := s.measureInterleaved(ctx, name); err != nil {
			return err
		}
	}
	if s.opts.overwritePasses == 0 || !slices.Contains(s.opts.stores, storeStarling) {
		return nil
	}
	return s.whileResumed(ctx, storeStarling, func() error { return s.overwriteAndRescan(ctx) })
}

// loadStore starts a store, loads the rows and suspends it.
func (s *suite) loadStore(ctx context.Context, store string) error {
	if store == storePebble {
		if !slices.ContainsFunc(s.opts.measurements, runsOnPebble) {
			return nil
		}
		return s.loadBarePebble(ctx)
	}
	if err := s.startServers(ctx, s.dir, store); err != nil {
		return err
	}
	if slices.Contains(s.opts.measurements, rebuildNode) {
		if err := s.saveEmptyNode(ctx, store); err != nil {
			return err
		}
	}
	return s.whileResumed(ctx, store, func() error { return s.runSustainedLoad(ctx, store, loadPhase, 0, 1) })
}

// overwriteAndRescan overwrites all rows of the current build, and then repeats the scans.
func (s *suite) overwriteAndRescan(ctx context.Context) error {
	err := s.runSustainedLoad(ctx, storeStarling, overwritePhase, 1, s.opts.overwritePasses)
	if err != nil || !slices.Contains(s.opts.measurements, scanRows) {
		return err
	}
	for i := range s.opts.runs {
		rep, err := s.runSizeMeasurement(ctx, storeStarling, scanRows)
		if err != nil {
			return err
		}
		s.record(i, measurement{Name: rescanRows, Store: storeStarling, Report: rep})
	}
	return nil
}

// resume resumes a suspended cluster, or restarts one that was stopped to be copied.
func (s *suite) resume(ctx context.Context, store string) error {
	c := s.clusters[store]
	if c.Servers[0].Running() {
		if err := signalCluster(c, syscall.SIGCONT); err != nil {
			return err
		}
		// Timers that expired during the suspension fire now, and the nodes may suspect each other.
		if err := pause(ctx, pauseBetweenRuns); err != nil {
			return err
		}
		return awaitReady(ctx, c.Servers)
	}
	// StopAll reports a node that has crashed instead.
	if err := spawn.StopAll(c.Servers, stopTimeout); err != nil {
		return err
	}
	return startNodes(ctx, c.Servers)
}

// whileResumed resumes a cluster, calls work, and suspends the cluster again.
func (s *suite) whileResumed(ctx context.Context, store string, work func() error) error {
	if err := s.resume(ctx, store); err != nil {
		return err
	}
	if err := work(); err != nil {
		return err
	}
	return signalCluster(s.clusters[store], syscall.SIGSTOP)
}

// measureInterleaved takes all runs of one measurement, alternating between the stores.
func (s *suite) measureInterleaved(ctx context.Context, name string) error {
	for i := range s.opts.runs {
		for _, store := range s.opts.stores {
			if store == storePebble && !runsOnPebble(name) {
				continue
			}
			if i == 0 && s.isFirstOnLeafBucket(name) {
				if err := s.whileResumed(ctx, store, func() error { return s.loadLeafBucket(ctx, store) }); err != nil {
					return fmt.Errorf("load %s: %w", store, err)
				}
			}
			rep, err := s.takeRun(ctx, store, name)
			if err != nil {
				return fmt.Errorf("%s on %s: %w", name, store, err)
			}
			s.record(i, measurement{Name: name, Store: store, Report: rep})
		}
	}
	if s.opts.profileDir == "" || runsOnCopy(name) {
		return nil
	}
	return s.whileResumed(ctx, storeStarling, func() error { return s.profileSizeMeasurement(ctx, name) })
}

// takeRun takes one run of a measurement on a store that is not running.
func (s *suite) takeRun(ctx context.Context, store, name string) (rep report, err error) {
	if store == storePebble || runsOnCopy(name) {
		return s.runSizeMeasurement(ctx, store, name)
	}
	err = s.whileResumed(ctx, store, func() (err error) {
		if rep, err = s.runSizeMeasurement(ctx, store, name); err != nil {
			return err
		}
		sample, err := sampleStorage(ctx, s.clusters[store])
		rep.Storage = &sample
		return err
	})
	return rep, err
}

func (s *suite) profileSizeMeasurement(ctx context.Context, name string) error {
	delay, length := s.opts.warmup+benchStartupTime, s.opts.duration
	if name == scanRows || name == coldScan {
		delay, length = 0, s.longestRun(name)
	}
	return s.profile(ctx, name, delay, length, func() error {
		_, err := s.runSizeMeasurement(ctx, storeStarling, name)
		return err
	})
}

// runSizeMeasurement runs the named benchmark of the size suite on a cluster whose data is already loaded.
func (s *suite) runSizeMeasurement(ctx context.Context, store, name string) (_ report, err error) {
	if err := s.preparePageCache(store, isCold(name)); err != nil {
		return report{}, err
	}
	// A scan reads nothing twice, and would lose the blocks that it has read ahead.
	if isCold(name) && name != coldScan {
		stop := s.keepEvicting(ctx, store)
		defer func() { err = errors.Join(err, stop()) }()
	}
	switch name {
	case uniformRead, coldRead:
		return s.measureUniformReads(ctx, store)
	case zipfianRead:
		return s.benchLoadedRows(ctx, store, "c", "zipfian")
	case cachedRead:
		return s.measureCachedReads(ctx, store)
	case httpRead, coldHTTPRead:
		return s.measureHTTPReads(ctx, store)
	case leafRead:
		return s.measureLeafReads(ctx, store)
	case rangeQuery:
		return s.measureQueries(ctx, store, readsOnly)
	case mixedQuery:
		return s.measureQueries(ctx, store, readShare(50))
	case queueCycle:
		return s.measureQueueCycles(ctx, store)
	case coldUpdate:
		return s.benchLoadedRows(ctx, store, "w", "uniform")
	case scanRows, coldScan:
		return s.measureScan(ctx, store)
	case uniformUpdate, zipfianUpdate:
		return s.benchLoadedRows(ctx, store, "w", strings.TrimSuffix(name, "-update"))
	case rebuildNode:
		return s.measureRebuild(ctx, store)
	}
	if store == storePebble {
		return s.measurePebbleCopy(ctx)
	}
	return s.measureJoin(ctx, store, name)
}
