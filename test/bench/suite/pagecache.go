//go:build unix

package main

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"time"
)

// evictionInterval is short enough that few random reads find a block that an earlier read has loaded.
const evictionInterval = 250 * time.Millisecond

// isImmutable reports whether a path names one of Pebble's tables or blob files.
func isImmutable(path string) bool {
	return filepath.Ext(path) == ".sst" || filepath.Ext(path) == ".blob"
}

// eachDataFile calls visit for each table and blob file of a store.
func (s *suite) eachDataFile(store string, visit func(*os.File) error) error {
	return filepath.WalkDir(filepath.Join(s.dir, store), func(path string, _ fs.DirEntry, err error) error {
		if err != nil || !isImmutable(path) {
			return err
		}
		f, err := os.Open(path)
		if errors.Is(err, fs.ErrNotExist) {
			return nil // a compaction has deleted the file
		}
		if err != nil {
			return err
		}
		return errors.Join(visit(f), f.Close())
	})
}

// preparePageCache evicts a store's files for a cold measurement. For a warm one, it reads them back
// if they were evicted.
func (s *suite) preparePageCache(store string, cold bool) error {
	wasEvicted := s.evicted[store]
	s.evicted[store] = cold
	if cold {
		return s.eachDataFile(store, evictFile)
	}
	if !wasEvicted {
		return nil
	}
	s.logf("reading the files of %s into the page cache", store)
	return s.eachDataFile(store, func(f *os.File) error {
		_, err := io.Copy(io.Discard, f)
		return err
	})
}

// keepEvicting imitates a data set that is much larger than the page cache, until stop is called.
func (s *suite) keepEvicting(ctx context.Context, store string) (stop func() error) {
	ctx, cancel := context.WithCancel(ctx)
	result := make(chan error, 1)
	go func() {
		var err error
		for err == nil && pause(ctx, evictionInterval) == nil {
			err = s.eachDataFile(store, evictFile)
		}
		result <- err
	}()
	return func() error {
		cancel()
		return <-result
	}
}
