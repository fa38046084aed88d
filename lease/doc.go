// Package lease provides distributed locks and leader election on top of Starling. A lease gives
// one process at a time the exclusive right to do something, such as run a job:
//
//	held, err := lease.Acquire(ctx, c, "nightly")
//	if err != nil {
//		return err
//	}
//	defer held.Release()
//	return backUp(held.Context())
//
// A lease is stored as an item in a linearizable bucket, and its holder renews it in the
// background. If renewals fail for the lease's whole time to live (TTL), the holder's context is
// canceled, and shortly afterward another process can acquire the lease.
//
// Use [Acquire] for a lease that is renewed automatically, [Take] to manage renewal yourself, and
// [Election] for leader election. The repository's examples/election directory contains a complete
// program.
//
// # Fencing tokens
//
// A process that is paused, or whose request is delayed, can act after it has lost its lease. No
// lock service can prevent this, so each holder receives a fencing token that is higher than those
// of all previous holders. Send the token with every write, and have the storage system reject
// tokens lower than the highest it has seen. [client.WithFence] does this for items in linearizable
// buckets. An item forgets its highest token when it is purged after a delete or expiration.
package lease
