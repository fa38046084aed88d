//go:build !cgo || race

package servercmd

// With the race detector, Pebble chooses its allocator at random in each process. Wrongly assuming malloc
// would leave the Go heap too little memory.
const pebbleUsesMalloc = false
