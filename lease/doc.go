// Package lease gives one program at a time the right to do something, such as to run a job or to lead a group of programs:
//
//	held, err := lease.Acquire(ctx, c, "nightly")
//	if err != nil {
//		return err
//	}
//	defer held.Release()
//	return backUp(held.Context())
//
// A lease is an item in a linear bucket. Its holder renews it in the background. If that fails for the time to live of the lease, its context ends, and a
// moment later another program can have it.
//
// # Tokens
//
// A program that is paused, or whose request is late, can act after its lease has passed on, and no lock service can prevent that. So each holder has a token,
// and a later holder has a higher one. Send the token with what you write, and have it refused where a higher one was seen: client.WithFence does that for items
// in linear buckets, until a deleted or expired item is purged.
package lease
