//go:build unix

package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"github.com/starling-db/starling/test/probe"
)

// Measurements of the size suite.
const (
	uniformRead   = "uniform-read"
	zipfianRead   = "zipfian-read"
	scanRows      = "scan"
	uniformUpdate = "uniform-update"
	zipfianUpdate = "zipfian-update"
	// rescanRows repeats scanRows on the current build after the overwrites.
	rescanRows = "rescan"
)

// sizeMeasurements lists reads first, so that they do not pay for compactions that updates cause.
var sizeMeasurements = []string{uniformRead, zipfianRead, scanRows, uniformUpdate, zipfianUpdate}

// measureSize runs the size suite, which measures a data set much larger than the caches.
//
// Each cluster is suspended with SIGSTOP while the other is measured. Its compactions therefore
// take no CPU time or disk bandwidth from the other store, and count toward its own next
// measurement, as under continuous load. Waiting for compactions to finish between measurements
// would hide their cost.
func (s *suite) measureSize(ctx context.Context) error {
	for _, store := range s.opts.stores {
		if err := s.startServers(ctx, s.dir, store); err != nil {
			return err
		}
		if err := signalCluster(s.clusters[store], syscall.SIGSTOP); err != nil {
			return err
		}
	}
	for _, store := range s.opts.stores {
		if err := s.whileResumed(ctx, store, func() error {
			return s.runSustainedLoad(ctx, store, loadPhase, 0, 1)
		}); err != nil {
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

// whileResumed resumes a suspended cluster, calls work, and suspends the cluster again.
func (s *suite) whileResumed(ctx context.Context, store string, work func() error) error {
	c := s.clusters[store]
	if err := signalCluster(c, syscall.SIGCONT); err != nil {
		return err
	}
	// Timers that expired during the suspension fire now, and the nodes may suspect each other.
	if err := pause(ctx, pauseBetweenRuns); err != nil {
		return err
	}
	readyCtx, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()
	if err := probe.AwaitReady(readyCtx, c.Servers); err != nil {
		return err
	}
	if err := work(); err != nil {
		return err
	}
	return signalCluster(c, syscall.SIGSTOP)
}

// measureInterleaved takes all runs of one measurement, alternating between the stores.
func (s *suite) measureInterleaved(ctx context.Context, name string) error {
	for i := range s.opts.runs {
		for _, store := range s.opts.stores {
			err := s.whileResumed(ctx, store, func() error {
				rep, err := s.runSizeMeasurement(ctx, store, name)
				if err != nil {
					return err
				}
				sample, err := sampleStorage(ctx, s.clusters[store])
				if err != nil {
					return err
				}
				rep.Storage = &sample
				s.record(i, measurement{Name: name, Store: store, Report: rep})
				return nil
			})
			if err != nil {
				return fmt.Errorf("%s on %s: %w", name, store, err)
			}
		}
	}
	if s.opts.profileDir == "" {
		return nil
	}
	return s.whileResumed(ctx, storeStarling, func() error { return s.profileSizeMeasurement(ctx, name) })
}

func (s *suite) profileSizeMeasurement(ctx context.Context, name string) error {
	delay, length := s.opts.warmup+benchStartupTime, s.opts.duration
	if name == scanRows {
		delay, length = 0, s.longestRun(name)
	}
	return s.profile(ctx, name, delay, length, func() error {
		_, err := s.runSizeMeasurement(ctx, storeStarling, name)
		return err
	})
}

// runSizeMeasurement runs the named benchmark of the size suite on a cluster whose data is already loaded.
func (s *suite) runSizeMeasurement(ctx context.Context, store, name string) (_ report, err error) {
	// A repeated seed would choose the same keys again, and find them in the caches.
	s.numSizeRuns++
	flags := []string{"--skip-load", "--seed", strconv.Itoa(s.numSizeRuns)}
	if distribution, ok := strings.CutSuffix(name, "-read"); ok {
		return s.runStarlingBench(ctx, store, "c", distribution, flags...)
	}
	if distribution, ok := strings.CutSuffix(name, "-update"); ok {
		return s.runStarlingBench(ctx, store, "w", distribution, flags...)
	}
	b, err := s.openBucket(ctx, store)
	if err != nil {
		return report{}, err
	}
	defer func() { err = errors.Join(err, b.Close()) }()
	rows := min(s.opts.scanRows, s.opts.rows)
	return s.measureWork(store, rows, func() error { return b.scan(ctx, rows) })
}
