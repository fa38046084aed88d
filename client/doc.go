// Package client talks to a Starling cluster.
//
// Open a Client once and share it: it is safe for concurrent use. It keeps one connection per node and knows the ring,
// so a call goes straight to a live owner of its item. Example (Open) shows all steps from the addresses to a value.
//
//	c, err := client.Open(ctx, []string{"127.0.0.1:7400"})
//	...
//	defer c.Close()
//	key := client.NewKey("cart:42", "")
//	_, err = c.Set(ctx, "default", key, []byte("2 apples"))
//	res, err := c.Get(ctx, "default", key)
//
// A bucket and a [Key] address an item. The partition key decides which nodes own the item. The sort key orders the
// items that have the same partition key, for [Client.Query]. The bucket "default" always exists, and an empty name means
// it too. [Client.CreateBucket] makes others.
//
// # Consistency
//
// A bucket has N replicas. A write waits for W acknowledgements, and a read for R answers. [W], [R] and [Consistency]
// set them for one call; otherwise the defaults of the bucket apply. With [Sloppy], the default, other nodes stand in
// for owners that can't be reached. With [Strict] only owners count. If reads and writes are strict and R+W > N, a read
// that starts after a write was acknowledged returns that write, or what replaced it. While an item changes owners, this
// holds only at the bucket's default levels or higher. [WithDurability] says whether an acknowledgement means an fsync.
//
// A call does what you asked for, or it fails: neither the client nor the nodes ever lower a level.
// docs/consistency.md says exactly what each choice promises. [WithExplain] shows which nodes were asked for one call,
// and which nodes answered: example (WithExplain).
//
// # Siblings
//
// If two clients write an item and have not seen each other's write, both versions stay. They are called siblings, and a
// read returns both. [Result.Value] then fails with [ErrSiblings], because it does not choose one. A write with the
// context of a read ([WithContext]) replaces exactly what that read returned: example (WithContext). A put without a
// context adds a sibling to all versions that exist, so use a context whenever the item may exist.
// [Client.Set] replaces all that is there, seen or not: it is for items that have one writer.
//
// A [Resolver] turns siblings into one value when they are read. Set it for a bucket with [BucketResolver], or for one
// call with [WithResolver]: example (BucketResolver). [MergeValues] makes a Resolver from a function that merges two
// values. [SameValue] is for clients that write the same value again. There is no Resolver that takes the newest value,
// because it would lose acknowledged writes. If only the latest value matters, use a bucket with [ConflictLWW]: it keeps
// the newest value, and has no siblings.
//
// [Client.Update] reads, changes and writes an item, and takes care of all this: example (Client.Update). It can't add up
// what several clients count at the same time. Example (Counter) shows a counter that loses nothing.
//
// Package typed has the same calls for Go values instead of bytes.
//
// # Time to live
//
// With [TTL] the value of a put expires: from [Written].Expires on, reads treat it as absent. The clock of the node that
// coordinates the read decides. A bucket may have a default, which TTL and [NoTTL] override. If a read finds that an item
// has expired, its context covers the expired value, and the next put with that context replaces it.
//
// # Retries and request ids
//
// Each put and delete has a request id, which stays the same in all tries. So a retry is applied once; see "Hot keys" in
// docs/consistency.md for the limits. The client retries automatically, on another node if possible, but only if a retry may help and is safe. Retries are limited
// by the deadline of the call, by [MaxTries], and by a budget that keeps them a small part of the traffic.
// [Client.DropBucket] has no request id: it is retried only if it certainly had no effect.
//
// A write that failed with [ErrOutcomeUnknown] may or may not take effect. For a minute it is safe to repeat it with
// [WithRequestID] and the RequestID of its [Error]: example (WithRequestID). A program that must know after a crash whether
// it has written can do the same: it gets an id from [Client.NewRequestID] and stores it before it writes.
//
// # Hedging
//
// If a get takes more than twice the time in which 95 % of all gets finish, the client also sends it to a second node. The first answer counts.
// The client cancels the other request, or ignores its answer. At most one get in twenty is sent twice ([HedgeShare]), and
// none while many calls need retries. Writes and calls for many items are never hedged.
//
// # Deadlines
//
// Each call has a time limit: its [Timeout], or else the deadline of its context, or else the [DefaultCallTimeout] of the
// Client. If a call has both a Timeout and a deadline, the earlier one counts. Nodes get the limit with the request, so they
// stop working for a caller that no longer waits. The limit is for all tries together. One try gets only a part of it, so
// that there is time for other nodes if one node hangs. For queries and scans a Timeout limits each page.
//
// # Errors
//
// Every error of a call is an *[Error]. With errors.Is you can compare it with the sentinel errors of this package, and with
// context.Canceled or context.DeadlineExceeded if that ended the call. With errors.As you get the details: the number of
// replicas (required, received, live), which replicas failed and why, the node, the request id and the number of tries:
// example (Error). After a failed write, first check:
//
//   - [ErrOutcomeUnknown]: the write may have taken effect. Repeat it with its request id, or read the item.
//   - any other error: nothing was written. After [ErrUnavailable], [ErrOverloaded] or [ErrConnect] it may work later.
//
// If an item does not exist, the call returns no error: see [Result.Found].
//
// # Batches
//
// [Client.BatchPut] and [Client.BatchGet] take any number of items. They group the items by the nodes that own them, and
// each item has its own result: example (Client.BatchPut). Batches save round trips. They are not transactions.
//
// # Iteration
//
// [Client.Query] and [Client.Scan] return pages, and [Items] turns pages into single items: example (Client.Query). Each page
// has a token, Resume. Pass it to another call to continue after that page: at any time, also in another process. Save the
// token after you have processed the page; then an interruption repeats at most one page: example (Client.Scan). To continue
// a Query right after one item, start from its sort key with a zero byte appended.
//
// When a node fails, queries and scans continue automatically on another node. Neither of them is a snapshot.
//
// # Watching
//
// [Client.Stats] returns what the Client has counted: calls by kind and outcome, latencies, retries and hedges, and which nodes it avoids
// and why. It is ready for JSON: example (Client.Stats). [Trace] sets functions that see each call and each request to a node: example
// (Trace).
//
// # Testing
//
// Package clienttest runs a real cluster inside a test. The test can stop nodes and cut the links between them.
package client
