// Package ring implements consistent hashing and replica placement. It defines tokens, partitions,
// layouts and their planner, preference lists, and epochs. It also validates epoch transitions,
// rejects requests that were planned in an outdated epoch, previews a rebalance, and determines
// when a rebalance can be committed.
//
// All functions are pure: they use no I/O, clock, goroutines or randomness. Layouts and epochs are
// immutable, so all requests on a node can share them through one atomic pointer.
//
// # Owner lists and preference lists
//
// A layout stores one ordered owner list per partition, whose length is the largest replication
// factor (N) that the layout supports. The owners for a smaller N are a prefix of that list, so
// buckets with different N share one layout, and the planner balances every prefix.
//
// A partition's preference list starts with its owner list and continues with the owners of the
// following partitions, clockwise. It orders all members independently of N, so the first fallback
// for N is the owner that N+1 would add.
//
// # Zones and datacenters
//
// The positions in a list are divided into round-robin passes. In each pass, every zone that still
// has an unused node appears exactly once. The first N owners are therefore in N distinct zones if
// there are that many. Otherwise, no zone holds more replicas than necessary.
//
// A zone's name can include its datacenter (see [Datacenter]). The passes then apply at two levels:
// the list alternates between datacenters, and the nodes from each datacenter alternate between its
// zones.
package ring
