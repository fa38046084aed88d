// Package extsort sorts more key-value pairs than fit in memory. Restores use it to group the records
// of an archive by item.
package extsort

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/vfs"
	"golang.org/x/sync/errgroup"
)

// Sorter is an external merge sorter for key-value pairs. It spills to a temporary directory, which
// Close removes. No key may be a prefix of another. Add is safe for concurrent use; ForEachSorted
// must be called after all calls to Add.
type Sorter struct {
	fs       vfs.FS
	dir      string
	options  *pebble.Options
	maxBytes int // buffer size that triggers a flush

	mu            sync.Mutex
	bufferedBytes int
	buffer        []keyValue
	numAdded      uint64 // number of calls to Add; appended to each key to make it unique
	runs          []run
	numFiles      int // number of runs ever created
	// runWriter tracks the background write of the latest run, which overlaps with calls to Add.
	runWriter errgroup.Group
}

type keyValue struct{ key, value []byte }

// sorterBufferBytes is the default size of a Sorter's buffer. Memory use doubles while a run is being
// written.
const sorterBufferBytes = 48 << 20

// NewSorter returns a Sorter that spills to dir. It deletes any existing content of dir.
func NewSorter(fs vfs.FS, dir string) (*Sorter, error) { return NewSorterSize(fs, dir, 0) }

// NewSorterSize is like NewSorter, with a buffer of the given size. Zero selects the default.
func NewSorterSize(fs vfs.FS, dir string, bufferBytes int) (*Sorter, error) {
	if err := errors.Join(fs.RemoveAll(dir), fs.MkdirAll(dir, 0o755)); err != nil {
		return nil, fmt.Errorf("storage: external sort failed: %w", err)
	}
	o := &pebble.Options{FormatMajorVersion: pebble.FormatValueSeparation}
	o.EnsureDefaults()
	return &Sorter{fs: fs, dir: dir, options: o, maxBytes: cmp.Or(bufferBytes, sorterBufferBytes)}, nil
}

// Add adds a copy of a key-value pair. A key may have several values.
func (s *Sorter) Add(key, value []byte) error { return s.AddRanked(key, 0, value) }

// sorterSuffixBytes is the size of the rank and the sequence number that follow each stored key.
const sorterSuffixBytes = 8 + 8

// AddRanked is like Add, and orders the values of one key by rank.
func (s *Sorter) AddRanked(key []byte, rank uint64, value []byte) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.numAdded++ // appended to the key to keep duplicate keys distinct
	keyEnd := len(key) + sorterSuffixBytes
	block := binary.BigEndian.AppendUint64(append(make([]byte, 0, keyEnd+len(value)), key...), rank)
	block = append(binary.BigEndian.AppendUint64(block, s.numAdded), value...)
	s.buffer = append(s.buffer, keyValue{block[:keyEnd], block[keyEnd:]})
	if s.bufferedBytes += len(block) + 48; s.bufferedBytes < s.maxBytes {
		return nil
	}
	return s.startFlush()
}

// startFlush waits for the previous run to be written, and then writes the buffer as a new run in
// the background. The caller must hold mu.
func (s *Sorter) startFlush() error {
	if err := s.runWriter.Wait(); err != nil {
		return err
	}
	r, pairs := s.newRun(), s.buffer
	for _, p := range pairs {
		r.maxPairBytes = max(r.maxPairBytes, len(p.key)+len(p.value))
	}
	s.runs = append(s.runs, r)
	s.buffer, s.bufferedBytes = nil, 0
	s.runWriter.Go(func() error { return s.writeRun(r.path, pairs) })
	return nil
}

// newRun names the next run. The caller must hold mu.
func (s *Sorter) newRun() run {
	s.numFiles++
	return run{path: s.fs.PathJoin(s.dir, fmt.Sprintf("%06d", s.numFiles))}
}

// writeRun sorts pairs by key and writes them to an SSTable at path.
func (s *Sorter) writeRun(path string, pairs []keyValue) error {
	slices.SortFunc(pairs, func(a, b keyValue) int { return bytes.Compare(a.key, b.key) })
	return s.writeTable(path, func(w *sstable.Writer) error {
		for _, p := range pairs {
			if err := w.Set(p.key, p.value); err != nil {
				return err
			}
		}
		return nil
	})
}

// writeTable creates an SSTable at path, with the pairs that fill adds.
func (s *Sorter) writeTable(path string, fill func(*sstable.Writer) error) error {
	file, err := s.fs.Create(path, vfs.WriteCategoryUnspecified)
	if err != nil {
		return fmt.Errorf("storage: external sort failed: %w", err)
	}
	w := sstable.NewWriter(newRunFile(file),
		s.options.MakeWriterOptions(0, s.options.FormatMajorVersion.MaxTableFormat()))
	if err = errors.Join(fill(w), w.Close()); err != nil {
		return fmt.Errorf("storage: external sort failed to write %s: %w", path, err)
	}
	return nil
}

// ForEachSorted iterates over the keys in order. For each key, it passes each of the key's values to the
// value callback, and then passes the key to the end callback. The arguments are valid only during
// the call.
func (s *Sorter) ForEachSorted(
	ctx context.Context, value func(b []byte) error, end func(key []byte) error,
) (err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.buffer) > 0 {
		if err := s.startFlush(); err != nil {
			return err
		}
	}
	if err := s.runWriter.Wait(); err != nil {
		return err
	}
	if len(s.runs) == 0 {
		return nil
	}
	if err := s.reduceRuns(ctx); err != nil {
		return err
	}
	it, err := s.openMergedIterator(ctx, s.runs)
	if err != nil {
		return fmt.Errorf("storage: external sort failed: %w", err)
	}
	defer func() { err = errors.Join(err, it.Close()) }()
	var key []byte
	for ok := it.First(); ok; ok = it.Next() {
		next := it.Key()[:len(it.Key())-sorterSuffixBytes]
		if key != nil && !bytes.Equal(next, key) {
			if err := errors.Join(ctx.Err(), end(key)); err != nil {
				return err
			}
		}
		b, err := it.ValueAndErr()
		if err != nil {
			return fmt.Errorf("storage: external sort failed: %w", err)
		}
		if err := value(b); err != nil {
			return err
		}
		key = append(key[:0], next...)
	}
	if err := it.Error(); err != nil || key == nil {
		return err
	}
	return end(key)
}

func (s *Sorter) openMergedIterator(ctx context.Context, runs []run) (*pebble.Iterator, error) {
	files := make([][]sstable.ReadableFile, 0, len(runs))
	for _, r := range runs {
		file, err := s.fs.Open(r.path)
		if err != nil {
			for _, opened := range files {
				err = errors.Join(err, opened[0].Close())
			}
			return nil, err
		}
		files = append(files, []sstable.ReadableFile{file})
	}
	return pebble.NewExternalIterWithContext(ctx, s.options, nil, files)
}

// Close deletes the Sorter's directory.
func (s *Sorter) Close() error {
	_ = s.runWriter.Wait() // Add or ForEachSorted reports write errors
	return s.fs.RemoveAll(s.dir)
}
