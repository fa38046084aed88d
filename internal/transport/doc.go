// Package transport implements the internode RPC layer. Requests are batched into frames on
// long-lived gRPC streams, replies are matched by ID, deadlines propagate with each request, and
// every queue is bounded.
//
// Pool is the client side. It keeps up to three links per peer, each with its own TCP connection to
// avoid head-of-line blocking: one for latency-sensitive requests, one for large messages, and one
// for background work, which is paced and has no deadline (see Pool.CallBackground). A link
// connects on first use and reconnects on the next call after a failure, subject to backoff. During
// backoff, calls fail immediately with the last error.
//
// Server is the server side. It passes all requests of a frame to its Handler together, so that
// their writes can share one storage batch.
//
// Each side sends a handshake message (Hello) first and validates the other's. A stream never
// carries a request between different clusters or to a node other than the intended one. The
// handshake also decides whether the later frames may be compressed; see Compression.
//
// A caller observes peer failures as follows:
//
//   - Crash: the connection breaks and calls fail immediately with an UnreachableError, which
//     records whether the request may have been sent.
//   - Pause or network partition: calls fail at their deadline with an ExpiredError, or with an
//     OverloadError once the queue is full. Keepalive closes the connection after about 15 s (gRPC
//     allows a client at most one ping every 10 s).
//   - Overload: the peer replies with a PeerError whose reason is OVERLOADED.
//
// The transport leaves retries to the caller, with one exception: a read whose reply is too large
// for the latency-sensitive stream is repeated on the bulk stream, where the server sends the reply that it
// has held.
//
// Deadlines and backoff use the monotonic clock of package time, never Options.Now, so that a wrong
// wall clock cannot shorten a deadline.
package transport
