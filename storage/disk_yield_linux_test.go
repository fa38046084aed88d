package storage

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// Real files must be wrapped in yieldingFile, which needs their file descriptors. If a future
// Pebble version hides those, nodes silently get slower, and only this test fails.
func TestYieldingFSWrapsOSFiles(t *testing.T) {
	fs, first, second := yielding(vfs.Default), filepath.Join(t.TempDir(), "1.log"), filepath.Join(t.TempDir(), "2.log")
	opened := func(f vfs.File, err error) vfs.File {
		t.Helper()
		if _, yields := f.(*yieldingFile); err != nil || !yields {
			t.Fatalf("opened a %T, %v", f, err)
		}
		t.Cleanup(func() { _ = f.Close() })
		return f
	}
	opened(fs.Create(first, vfs.WriteCategoryUnspecified))
	log := opened(fs.ReuseForWrite(first, second, vfs.WriteCategoryUnspecified))
	_, err := log.Write([]byte("starling"))
	if err = errors.Join(err, log.SyncData()); err != nil {
		t.Fatal(err)
	}
	f, p := opened(fs.Open(second)), make([]byte, 4)
	if n, err := f.ReadAt(p, 1); string(p[:n]) != "tarl" || err != nil {
		t.Errorf("read %q, %v", p[:n], err)
	}
	if n, err := f.ReadAt(p, 6); string(p[:n]) != "ng" || err != io.EOF {
		t.Errorf("read %q, %v at the end", p[:n], err)
	}
	if _, err := fs.Open(first); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("a missing file: %v", err)
	}
}
