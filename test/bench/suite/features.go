//go:build unix

package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"
)

// Defaults of --duration and --clients in the features suite, and the shortest slice.
const (
	defaultSlice          = 60 * time.Millisecond
	defaultFeatureClients = 8
	minSlice              = 10 * time.Millisecond
)

// A case that misses its target gets retestFactor times as many runs, and is judged by all of them. Among a
// hundred cases, some would otherwise miss by chance.
const retestFactor = 3

// featureProfileTime is the length of each case's profile.
const featureProfileTime = 3 * time.Second

// comparison is a table of results. Each case runs on one or two clusters.
type comparison struct {
	Title string `json:"title"`
	// Limit is the target for the CPU time of the first cluster relative to the second, or 0 if there is only one.
	Limit   float64      `json:"target,omitempty"`
	Results []caseResult `json:"results"`
}

// caseResult holds the results of a case.
type caseResult struct {
	Name string `json:"name"`
	// Items and Bytes are the number of items in a call, and the total size of their values.
	Items int `json:"items"`
	Bytes int `json:"bytes"`
	// Micros holds each run's server CPU time per call in microseconds, and BaseMicros that of the second cluster.
	Micros     []float64 `json:"cpu_us"`
	BaseMicros []float64 `json:"base_cpu_us,omitempty"`
}

// ratios returns each run's CPU time relative to the second cluster. It is empty if there is only one.
func (r caseResult) ratios() (ratios []float64) {
	for i, base := range r.BaseMicros {
		ratios = append(ratios, r.Micros[i]/base)
	}
	return ratios
}

func (r caseResult) exceeds(limit float64) bool { return median(r.ratios()) > limit }

const caseColumns = "%-40s %9s %9s %9s"

// header returns the title and the column names. Rows are printed as they are measured, so the widths are fixed.
func (c comparison) header() string {
	text := fmt.Sprintf("\n%s\n"+caseColumns, c.Title, "SERVER CPU TIME IN MICROSECONDS", "PER CALL", "PER ITEM", "PER KIB")
	if c.Limit > 0 {
		text += fmt.Sprintf(" %9s %6s %11s  MET (<= %g)", "BASE", "RATIO", "RANGE", c.Limit)
	}
	return text
}

func (c comparison) row(r caseResult) string {
	micros, perKiB := median(r.Micros), "-"
	if r.Bytes >= 1<<10 {
		perKiB = formatValue(micros / float64(r.Bytes) * (1 << 10))
	}
	text := fmt.Sprintf(caseColumns, r.Name, formatValue(micros), formatValue(micros/float64(r.Items)), perKiB)
	if ratios := r.ratios(); len(ratios) > 0 {
		spread := formatValue(slices.Min(ratios)) + "-" + formatValue(slices.Max(ratios))
		text += fmt.Sprintf(" %9s %6s %11s  %s", formatValue(median(r.BaseMicros)), formatValue(median(ratios)), spread,
			targetResult{Met: !r.exceeds(c.Limit)}.verdict())
	}
	return text
}

// misses describes the cases that have missed the target.
func (c comparison) misses() (lines []string) {
	for _, r := range c.Results {
		if r.exceeds(c.Limit) {
			lines = append(lines, fmt.Sprintf("%s: %s has the ratio %.2f, want at most %g", c.Title, r.Name, median(r.ratios()), c.Limit))
		}
	}
	return lines
}

// runFeatures runs the features suite. It writes the --json file even after an error.
func (s *suite) runFeatures(ctx context.Context) (err error) {
	var all []comparison
	defer func() { err = errors.Join(err, s.saveJSON(map[string]any{"suite": s.opts.suite, "results": all})) }()
	if !s.opts.production && len(s.opts.casePatterns) == 0 {
		s.logf("change feeds are omitted, because they require --production")
	}
	c, err := s.measureFeatures(ctx)
	all = append(all, c)
	misses := c.misses()
	for _, event := range s.opts.afterEvents {
		if err == nil {
			c, err = s.measureAfter(ctx, event)
			all, misses = append(all, c), append(misses, c.misses()...)
		}
	}
	if err != nil || all[len(all)-1].Limit == 0 { // nothing was compared
		return err
	}
	return s.reportMisses(misses)
}

// measureFeatures measures the cases on the current build, and on the release if there is one.
func (s *suite) measureFeatures(ctx context.Context) (c comparison, err error) {
	c.Title = "current build"
	if s.opts.releaseBinary != "" {
		c = comparison{Title: "current build relative to the release", Limit: maxCPURatio}
	}
	defer func() { err = errors.Join(err, s.stopServers()) }()
	var stores []*featureStore
	for _, name := range s.opts.stores {
		s.logf("starting and loading %s", name)
		store, err := s.startFeatureStore(ctx, name, s.opts.spawnOptions(name), s.opts.cases)
		if err != nil {
			return c, err
		}
		defer store.close()
		stores = append(stores, store)
	}
	err = s.compare(ctx, &c, stores, s.opts.cases)
	return c, err
}

// compare measures the cases, and prints and adds their results to c.
func (s *suite) compare(ctx context.Context, c *comparison, stores []*featureStore, cases []featureCase) error {
	for _, store := range stores {
		if err := s.awaitIdle(ctx, store.name); err != nil {
			return err
		}
	}
	s.logf("%s", c.header())
	for _, fc := range cases {
		r, err := s.measureCase(ctx, stores, fc, c.Limit)
		if err != nil {
			return fmt.Errorf("%s: %w", fc.name, err)
		}
		c.Results = append(c.Results, r)
		s.logf("%s", c.row(r))
		if err := s.profileCase(ctx, stores[0], fc); err != nil {
			return fmt.Errorf("profile %s: %w", fc.name, err)
		}
	}
	return nil
}

func (s *suite) measureCase(ctx context.Context, stores []*featureStore, fc featureCase, limit float64) (caseResult, error) {
	r := caseResult{Name: fc.name, Items: fc.items, Bytes: fc.items * fc.data.valueBytes}
	for _, store := range stores {
		// The warm-up is retried, because an index or the log of a feed may not be ready yet.
		if err := retry(ctx, func() error { return errorOf(s.runSlice(ctx, store, fc, s.opts.duration)) }); err != nil {
			return r, fmt.Errorf("%s: %w", store.name, err)
		}
	}
	for run, runs := 0, s.opts.runs; run < runs; run++ {
		micros, err := s.measureRun(ctx, stores, fc, sliceOrder(len(stores), run))
		if err != nil {
			return r, err
		}
		r.Micros, r.BaseMicros = append(r.Micros, micros[0]), append(r.BaseMicros, micros[1:]...)
		if run == s.opts.runs-1 && r.exceeds(limit) {
			runs *= retestFactor
		}
	}
	for _, store := range stores {
		if err := s.checkResidentMemory(store.name); err != nil {
			return r, fmt.Errorf("%s: %w", store.name, err)
		}
	}
	return r, nil
}

// sliceOrder returns the cluster of each slice of a run. The order ABBA cancels a steady drift in the
// machine's speed. Every other run uses BAAB, so that each cluster has each position equally often.
func sliceOrder(numStores, run int) []int {
	a, b := run%numStores, (run+1)%numStores
	return []int{a, b, b, a}[:2*numStores]
}

// measureRun runs slices in the given order, and returns each cluster's CPU time per call in microseconds.
//
// A cluster is charged for the whole run, including the other cluster's slices, because some work follows the
// response: the write to the last replica, the cleanup of a transaction, garbage collection and flushes.
func (s *suite) measureRun(ctx context.Context, stores []*featureStore, fc featureCase, order []int) ([]float64, error) {
	before, err := s.cpuTimes(stores)
	if err != nil {
		return nil, err
	}
	calls := make([]int, len(stores))
	for _, i := range order {
		n, err := s.runSlice(ctx, stores[i], fc, s.opts.duration)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", stores[i].name, err)
		}
		calls[i] += n
	}
	after, err := s.cpuTimes(stores)
	if err != nil {
		return nil, err
	}
	micros := make([]float64, len(stores))
	for i := range micros {
		micros[i] = (after[i] - before[i]).Seconds() * 1e6 / float64(calls[i])
	}
	return micros, nil
}

// cpuTimes returns the CPU time that the nodes of each cluster have used.
func (s *suite) cpuTimes(stores []*featureStore) ([]time.Duration, error) {
	times := make([]time.Duration, len(stores))
	for i, store := range stores {
		for _, pid := range s.pids(store.name) {
			used, err := processCPUTime(pid)
			if err != nil {
				return nil, fmt.Errorf("read the CPU time of process %d of %s: %w", pid, store.name, err)
			}
			times[i] += used
		}
	}
	return times, nil
}

// runSlice starts calls for the given time, waits for them, and returns their number. Each worker makes at
// least one call, and the first error ends the slice.
func (s *suite) runSlice(ctx context.Context, store *featureStore, fc featureCase, length time.Duration) (int, error) {
	first, end := store.numCalls.Load(), time.Now().Add(length)
	all, ctx := errgroup.WithContext(ctx)
	for worker := range fc.workers(s.opts.clients) {
		all.Go(func() error {
			for {
				err := fc.send(call{ctx, store, fc.input, worker, int(store.numCalls.Add(1))})
				if err != nil || time.Now().After(end) {
					return err
				}
			}
		})
	}
	err := all.Wait()
	return int(store.numCalls.Load() - first), err
}

// profileCase profiles a case if --profile is set and the store is the current build's main cluster.
func (s *suite) profileCase(ctx context.Context, store *featureStore, fc featureCase) error {
	if s.opts.profileDir == "" || store.name != storeStarling {
		return nil
	}
	return s.profile(ctx, strings.ReplaceAll(fc.name, "/", "-"), 0, featureProfileTime, func() error {
		return errorOf(s.runSlice(ctx, store, fc, featureProfileTime))
	})
}
