//go:build !unix

package servercmd

// disableCoreDumps does nothing, because only Unix systems write core dumps.
func disableCoreDumps() error { return nil }
