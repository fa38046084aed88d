package extsort

import (
	"context"
	"errors"

	"github.com/cockroachdb/pebble/v2/sstable"
)

// run is a file of sorted pairs.
type run struct {
	path         string
	maxPairBytes int
}

const (
	// openRunBytes estimates the memory for reading a run, apart from its current pair.
	openRunBytes = 32 << 10
	// minOpenRuns runs are read at once, however large their pairs are.
	minOpenRuns = 16
	// mergeWidth is the number of runs that are merged into one. It is small, because they take twice
	// their disk space meanwhile.
	mergeWidth = 4
)

// reduceRuns merges runs until reading all of them at once takes no more memory than adding pairs did.
// The caller must hold mu.
func (s *Sorter) reduceRuns(ctx context.Context) error {
	for len(s.runs) > minOpenRuns && memoryToRead(s.runs) > 2*s.maxBytes {
		merged, err := s.mergeRuns(ctx, s.runs[:mergeWidth])
		if err != nil {
			return err
		}
		s.runs = append(s.runs[mergeWidth:], merged)
	}
	return nil
}

func memoryToRead(runs []run) (size int) {
	for _, r := range runs {
		size += openRunBytes + r.maxPairBytes
	}
	return size
}

// mergeRuns writes the pairs of the inputs to a new run, and deletes the inputs.
func (s *Sorter) mergeRuns(ctx context.Context, inputs []run) (run, error) {
	merged := s.newRun()
	it, err := s.openMergedIterator(ctx, inputs)
	if err != nil {
		return merged, err
	}
	err = s.writeTable(merged.path, func(w *sstable.Writer) error {
		for ok := it.First(); ok && ctx.Err() == nil; ok = it.Next() {
			value, err := it.ValueAndErr()
			if err != nil {
				return err
			}
			if err := w.Set(it.Key(), value); err != nil {
				return err
			}
		}
		return errors.Join(it.Error(), ctx.Err())
	})
	if err := errors.Join(err, it.Close()); err != nil {
		return merged, err
	}
	for _, input := range inputs {
		merged.maxPairBytes = max(merged.maxPairBytes, input.maxPairBytes)
		err = errors.Join(err, s.fs.Remove(input.path))
	}
	return merged, err
}
