// Package causal tracks causality between writes. It provides hybrid logical clocks, dots, causal
// histories, versions, and the merge function that replicas apply to an item's states.
//
// A write is identified by its [Dot] and by a client-generated [RequestID]. A retry on another
// coordinator creates a second dot with the same request ID, and the two count as one write. Each
// [Version] carries a causal history ([Past]), which holds the version vector and request IDs of
// the writes that it replaces. A [State] is the set of an item's concurrent versions, together with
// the watermarks of the replica that it was read from. [Merge] joins two states, and is
// commutative, associative and idempotent over the states that replicas can reach.
//
// Callers must maintain two invariants that Merge cannot check:
//
//   - States are transferred and stored whole. A replica that has the dot (actor, 20) must also
//     have, or have replaced, (actor, 10). Otherwise, version vectors would cover unseen writes.
//   - A node never creates a version under a writer ID ([Actor]) if its copy of the item may lack an
//     earlier version with that ID. It therefore generates a new random ID after it drops its copy.
//     It also does so after a restart, unless all versions with the old ID were durable before they
//     were replicated.
//
// All functions are pure except the methods of [Clock], which is safe for concurrent use.
// Histories, versions and states are immutable by convention: results may share memory with
// arguments, especially values, and neither may be modified.
package causal
