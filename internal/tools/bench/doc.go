// Package bench is the database-independent load generator of `starling bench`. It provides the
// YCSB core workloads (Cooper et al., "Benchmarking cloud serving systems with YCSB", SoCC 2010),
// their key distributions, closed-loop and open-loop scheduling, latency histograms, and resource
// usage derived from node metrics.
//
// A Runner measures an ExecuteFunc, a function that executes one operation. All randomness derives
// from a seed.
package bench
