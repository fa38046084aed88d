// Package paxos implements single-decree Paxos (the Synod protocol). Each instance chooses one
// opaque value among a fixed set of acceptors, despite crashes and lost, delayed or duplicated
// messages. Starling runs one instance per ring epoch.
//
// The package consists of two state machines and uses no I/O, clock, goroutines or randomness. An
// [Acceptor] handles requests and returns the state to persist before replying. A [Proposer]
// consumes replies and returns the next step. Neither is safe for concurrent use.
//
// # Protocol
//
// A ballot identifies one attempt by one proposer. An acceptor that has promised a ballot rejects
// all lower ones. Once a majority has promised its ballot, the proposer proposes the value with the
// highest accepted ballot among the promises, or its own value if there is none. A value is chosen
// once a majority has accepted it at one ballot. Any two majorities intersect, so every later
// ballot discovers that value.
//
// # Caller responsibilities
//
//   - Write records in the order in which the Acceptor returned them, and send a reply only after
//     its record is synced. Stop using the acceptor if a write fails, because the state on disk is
//     then unknown.
//   - Sync a decision before calling [Acceptor.RecordDecision].
//   - Run a proposer only on an acceptor's node, and handle its local requests like remote ones.
//     Its first message goes only to the local acceptor, whose durable promise prevents ballot
//     reuse after a restart.
//   - Deliver a reply only to the Proposer that sent the request, never to a later one on the same
//     node.
//   - After a disk rollback, an acceptor may have lost promises. It must abstain until every
//     instance in which it may have voted is decided.
//   - Use randomized, increasing backoff between attempts. Otherwise, two proposers can preempt
//     each other forever.
package paxos
