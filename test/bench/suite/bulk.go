//go:build unix

package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/starling-db/starling/test/probe"
)

// Measurements of the bulk suite.
const (
	smallLoad  = "small"
	largeLoad  = "large"
	batchGet   = "get"
	fileImport = "import"
)

var bulkMeasurements = []string{smallLoad, largeLoad, batchGet, fileImport}

// isBatchLoad reports whether name is one of the batch write measurements, the only ones that also
// run on stores other than Starling.
func isBatchLoad(name string) bool { return name == smallLoad || name == largeLoad }

// bulkRun is one measurement of one store, on new servers.
type bulkRun struct {
	*suite
	name, store string
	// profiled is set for the extra run that --profile adds.
	profiled bool
}

// measureBulk runs all rounds of the bulk suite.
func (s *suite) measureBulk(ctx context.Context) error {
	for i := range s.opts.runs {
		for _, name := range s.opts.measurements {
			for _, store := range s.storeOrder(i) {
				if !isStarling(store) && !isBatchLoad(name) {
					continue
				}
				rep, err := bulkRun{suite: s, name: name, store: store}.execute(ctx)
				if err != nil {
					return fmt.Errorf("%s on %s: %w", name, store, err)
				}
				s.record(i, measurement{Name: name, Store: store, Report: rep})
			}
		}
	}
	if s.opts.profileDir == "" {
		return nil
	}
	for _, name := range s.opts.measurements {
		if _, err := (bulkRun{suite: s, name: name, store: storeStarling, profiled: true}).execute(ctx); err != nil {
			return fmt.Errorf("profile %s: %w", name, err)
		}
	}
	return nil
}

// execute starts the store's servers, takes the measurement and stops them.
func (r bulkRun) execute(ctx context.Context) (_ report, err error) {
	dir, err := os.MkdirTemp(r.dir, r.name+"-"+r.store+"-")
	if err != nil {
		return report{}, err
	}
	defer func() {
		if err = errors.Join(err, r.stopServers()); !r.opts.keepData {
			err = errors.Join(err, os.RemoveAll(dir))
		}
	}()
	if r.store != storePebble {
		if err := r.startServers(ctx, dir, r.store); err != nil {
			return report{}, err
		}
	}
	switch r.name {
	case smallLoad:
		return r.measureLoad(ctx, dir, r.opts.smallRows, smallValueBytes)
	case largeLoad:
		return r.measureLoad(ctx, dir, r.opts.largeRows, largeValueBytes)
	case batchGet:
		return r.measureBatchGet(ctx)
	}
	return r.measureImport(ctx, dir)
}

// measureOrProfile waits until the store is idle, and then measures or profiles work.
func (r bulkRun) measureOrProfile(ctx context.Context, rows int, work func() error) (report, error) {
	if err := r.awaitIdle(ctx, r.store); err != nil {
		return report{}, err
	}
	if r.profiled {
		return report{}, r.profile(ctx, r.name, 0, r.longestRun(r.name), work)
	}
	return r.measureWork(r.store, rows, work)
}

func (r bulkRun) measureLoad(ctx context.Context, dir string, rows, valueBytes int) (_ report, err error) {
	data, err := newDataset(rows, valueBytes)
	if err != nil {
		return report{}, err
	}
	w, err := r.openWriter(ctx, r.store, dir)
	if err != nil {
		return report{}, err
	}
	defer func() { err = errors.Join(err, w.Close()) }()
	return r.measureOrProfile(ctx, rows, func() error { return data.eachBatch(ctx, 0, rows, w.put) })
}

// measureBatchGet loads the small rows, and measures reading each of them once.
func (r bulkRun) measureBatchGet(ctx context.Context) (_ report, err error) {
	data, err := newDataset(r.opts.smallRows, smallValueBytes)
	if err != nil {
		return report{}, err
	}
	b, err := r.openBucket(ctx, r.store)
	if err != nil {
		return report{}, err
	}
	defer func() { err = errors.Join(err, b.Close()) }()
	if err := data.eachBatch(ctx, 0, data.rows, b.put); err != nil {
		return report{}, err
	}
	return r.measureOrProfile(ctx, data.rows, func() error { return data.eachBatch(ctx, 0, data.rows, b.getAndVerify) })
}

// measureImport measures `starling import` with the store's own binary and its default settings.
func (r bulkRun) measureImport(ctx context.Context, dir string) (report, error) {
	file, rows := filepath.Join(dir, "rows.jsonl"), r.opts.importRows
	if err := writeImportFile(file, rows); err != nil {
		return report{}, err
	}
	addrs := strings.Join(probe.ClientAddrs(r.clusters[r.store].Servers), ",")
	return r.measureOrProfile(ctx, rows, func() error {
		var result struct {
			Rows int `json:"rows"`
		}
		args := []string{"import", bucketName, file, "--partition-key", "id", "--addr", addrs, "-o", "json"}
		err := runAndDecodeJSON(ctx, &result, r.opts.binaries[r.store], append(args, r.userFlags(r.store)...)...)
		if err == nil && result.Rows != rows {
			return fmt.Errorf("imported %d rows, want %d", result.Rows, rows)
		}
		return err
	})
}

// writeImportFile writes JSON Lines of about 40 bytes, each with a unique field "id".
func writeImportFile(path string, rows int) error {
	file, err := os.Create(path)
	if err != nil {
		return err
	}
	w := bufio.NewWriter(file)
	for i := range rows {
		fmt.Fprintf(w, `{"id":"row%09d","score":%d}`+"\n", i, i*7919%100_000) // Flush reports errors
	}
	return errors.Join(w.Flush(), file.Close())
}
