package main

import (
	"os"

	"golang.org/x/sys/unix"
)

// evictFile drops a file's clean pages from the page cache.
func evictFile(f *os.File) error { return unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED) }
