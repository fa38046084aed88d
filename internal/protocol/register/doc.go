// Package register implements CASPaxos (Rystsov, "CASPaxos: Replicated State Machines without
// logs", 2018), the leaderless protocol behind linearizable buckets. Each item is a separate
// register whose acceptors are the item's owners. A change reads the value from a majority,
// computes a new value, and asks a majority to accept it. Accepting a proposal also promises the
// next ballot, so the same coordinator's next change takes one round trip.
//
// The package is pure: it uses no clock, disk or network. An owner updates its Register while
// holding the item's lock, and answers only once the update is durable. Proposer and Read are the
// coordinator's state machines. The coordinator sends the messages that they return, and passes the
// owners' answers back to them.
//
// The type parameter V is the register's value, including the request IDs that produced it. The
// package treats it as opaque.
package register
