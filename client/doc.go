// Package client is the Go client for Starling, a distributed key-value database.
//
// Create one [Client] with [Open] and share it; it is safe for concurrent use. The Client keeps one
// connection per node and caches the ring, so it sends each request directly to a live owner of the
// item.
//
//	c, err := client.Open(ctx, []string{"127.0.0.1:7400"})
//	...
//	defer c.Close()
//	_, err = c.EnsureBucket(ctx, client.Bucket{Name: "users", Conflict: client.ConflictLinearizable})
//	...
//	key := client.NewKey("ann", "")
//	_, err = c.Set(ctx, "users", key, []byte(`{"city": "Oslo"}`))
//	...
//	res, err := c.Get(ctx, "users", key)
//	...
//	value, err := res.Value()
//	...
//	fmt.Printf("%s\n", value)
//
// An item is addressed by a bucket name and a [Key]. The partition key determines which nodes own
// the item. The sort key orders the items that share a partition key; see [Client.Query]. The
// bucket "default" always exists, and an empty bucket name refers to it. A bucket's [Conflict] policy
// determines what concurrent writes do. If in doubt, choose [ConflictLinearizable], as above.
//
// # Consistency
//
// A bucket stores N replicas of each item. A write waits for W acknowledgments, and a read waits
// for R responses. The options [W], [R] and [Consistency] override the bucket's default consistency
// levels for one call. With a sloppy quorum ([Sloppy], the default), fallback nodes substitute for
// unreachable owners. With a strict quorum ([Strict]), only owners count.
//
// If reads and writes are strict and R+W > N, a read that starts after a write was acknowledged
// returns that write or a version that replaced it. While a topology change moves the item to new
// owners, this guarantee holds only at the bucket's default levels or higher. [WithDurability]
// controls whether replicas fsync a write before they acknowledge it.
//
// A call either meets the requested consistency level or fails; neither the client nor the server
// ever downgrades it. See docs/concepts/guarantees.md for the exact guarantees. [WithExplain]
// reports which replicas were contacted for a call and how they responded.
//
// # Siblings
//
// Under the default conflict policy, concurrent writes to an item are kept as siblings, and a read
// returns all. [Result.Value] then returns [ErrSiblings] instead of choosing one. A write that
// carries the causal context of a read ([WithContext]) replaces exactly the versions that the read
// returned. A [Client.Put] without a context adds a sibling to the existing versions, so pass a
// context whenever the item may already exist. [Client.Set] replaces all existing versions,
// including those that the caller has not read, and is intended for items with a single writer.
//
// A [Resolver] merges siblings into one value on read. Configure it per bucket with
// [BucketResolver] or per call with [WithResolver]. [MergeValues] builds a Resolver from a function
// that merges two values, and [SameValue] handles duplicate writes of the same value. The package
// provides no Resolver that picks the newest value, because that would lose acknowledged writes. If
// only the latest value matters, use a last-write-wins bucket ([ConflictLWW]), which never has
// siblings.
//
// [Client.Update] performs a read-modify-write and handles contexts and siblings for you. It requires
// the siblings or the linearizable conflict policy. Under siblings, do not use it to increment a plain
// number, because no merge can recover concurrent increments. The Counter example shows how to count safely.
//
// Package [github.com/starling-db/starling/client/typed] provides the same operations for Go values
// instead of byte slices.
//
// # Conditional writes
//
// In a bucket created with [ConflictLinearizable], all operations on an item are linearizable.
// Writes can then carry a condition, such as [IfAbsent], [IfVersion] (compare-and-set) or
// [IfValue], and a fencing token ([WithFence]). [Client.Add] increments a counter atomically.
// Package [github.com/starling-db/starling/lease] builds leases and leader election on these
// operations.
//
// # Time to live
//
// A value written with the [TTL] option expires at the time in [Written.Expires], after which reads
// treat it as absent. Expiry is evaluated against the clock of the node that coordinates the read.
// A bucket can have a default TTL, which [TTL] and [NoTTL] override. The context of a read also
// covers expired values, so the next put with that context replaces them. [Client.Touch] changes
// the TTL of an existing value.
//
// # Retries and request IDs
//
// Every put and delete carries a request ID that stays the same across attempts, so a retried write
// is applied only once. See docs/reference/edge-cases.md#retries for the limits of this
// deduplication. A delayed attempt never undoes a write that began after its call had succeeded:
// if an attempt that could do so goes unanswered, the call returns only when that attempt has
// expired, about one second after it was sent. See [WithAttempt] if you supply request IDs.
//
// The client retries automatically, on another node if possible, but only when a
// retry is safe and may succeed. Retries are bounded by the call's deadline, by [MaxTries], and by
// a retry budget that limits them to a small fraction of the traffic. [Client.DropBucket] has no
// request ID and is retried only if the previous attempt is known to have had no effect.
//
// A write that fails with [ErrOutcomeUnknown] may or may not take effect. For one minute, you can
// safely repeat it by passing [Error.RequestID] to [WithRequestID]. To make a write safe to repeat
// even if your program crashes, generate an ID with [Client.NewRequestID] and persist it before
// writing.
//
// # Hedged reads
//
// If a get takes more than twice the recent p95 latency, the client also sends it to a second node
// and uses the first response. The other request is canceled or its response is ignored. By default
// at most 5% of gets are hedged ([HedgeShare]), and none are hedged while many calls are being
// retried.
//
// # Deadlines
//
// Every call has a time limit, which is the earlier of the [Timeout] option and the context's
// deadline. If neither is set, the Client's default applies ([DefaultCallTimeout]). The limit is
// sent with the request, so nodes stop working on a call that has timed out. The limit covers all
// attempts together. If a node stays silent, the client sends the next attempt without abandoning
// the first. For queries and scans, Timeout applies to each page.
//
// # Errors
//
// Calls return errors of type [*Error]. Use [errors.Is] to test for this package's sentinel errors,
// and for [context.Canceled] or [context.DeadlineExceeded] if the context ended the call. Use
// [errors.As] to get the details: the replica counts (required, received and live), the replicas
// that failed and why, the node address, the request ID and the number of attempts.
//
// After a failed write, distinguish two cases:
//
//   - [ErrOutcomeUnknown]: the write may have taken effect. Repeat it with the same request ID, or
//     read the item.
//   - Any other error: nothing was written. After [ErrUnavailable], [ErrOverloaded] or
//     [ErrConnect], a later retry may succeed.
//
// Reading an item that does not exist is not an error; see [Result.Found].
//
// # Batches
//
// [Client.BatchPut] and [Client.BatchGet] accept any number of items, group them by owner, and
// return a separate result for each item. Batches save round trips but are not atomic; for
// that, see [Client.Transactions].
//
// # Queries and scans
//
// [Client.Query] and [Client.Scan] return iterators over pages, which [Items] flattens into
// individual items. Each page has a resume token, [Page.Resume]. Pass the token to another call, at
// any time and from any process, to resume after that page. If you save the token after processing
// its page, an interruption repeats at most one page. To resume a query directly after a specific
// item, start from its sort key with a zero byte appended.
//
// If a node fails, queries and scans resume automatically on another node. Neither reads from a
// snapshot.
//
// # Change feed
//
// [Client.Watch] streams the changes to a bucket. [Client.WaitChange] blocks until a single item in
// a linearizable bucket changes.
//
// # Metrics and tracing
//
// [Client.Stats] returns client-side metrics that can be encoded as JSON: calls by operation and
// outcome, latencies, retries, hedged reads, and the nodes that the Client currently avoids, with
// the reason. [Trace] installs hooks that observe each call and each request to a node.
//
// # Testing
//
// Package [github.com/starling-db/starling/client/clienttest] runs a real cluster inside a test,
// and can stop nodes and inject network partitions.
//
// # Files
//
// The first word of a file's name is its subject. These subjects make up the API:
//
//	client       Open and Close
//	option       options, consistency levels and their validation
//	error        errors, and their translation from gRPC statuses
//	item         reads and writes of one item, and session guarantees
//	batch        reads and writes of many items
//	query        queries and scans
//	index        secondary indexes
//	datatype     counters, sets and maps
//	transaction  transactions
//	feed         change feeds, and waits for one item
//	bucket       buckets and their settings
//	auth         TLS, tokens, permissions and users' quotas
//	backup       archives, restores, history and undo
//	admin        cluster status, topology changes, tasks and diagnostics
//	observe      metrics and tracing
//
// These carry a request to a node, and export little more than options:
//
//	call         the attempts of one call: retries, hedges, request IDs, promises (start at call.go)
//	route        the cached ring, the health of nodes, and the order in which a call tries them
//	direct       reads that the client coordinates itself
//	mux          the stream that carries many small requests to one node
package client
