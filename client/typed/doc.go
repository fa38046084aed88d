// Package typed reads and writes the items of a bucket as Go values:
//
//	users := typed.Table[User]{Client: c, Bucket: "users", Merge: mergeUsers}
//	_, err := users.Set(ctx, "ada", User{Name: "Ada"})
//	ada, _, err := users.Get(ctx, "ada")
//
// By default, values are stored as JSON, which lets programs in other languages share the bucket.
// To use another encoding, give the [Table] a custom [Codec].
//
// Method names, options, errors and causal contexts are the same as in package [client]. Concurrent
// writes to an item create siblings, which reads combine using [Table.Merge].
package typed
