//go:build cgo && !race

package servercmd

// pebbleUsesMalloc is true if Pebble's block cache and memtables lie outside the Go heap.
const pebbleUsesMalloc = true
