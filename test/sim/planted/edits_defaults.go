package planted

import "fmt"

func defaultSeed(n int) string { return fmt.Sprint("TestDefaultSeeds/seed/", n) }

// defaultBugs affect requests with the default settings.
var defaultBugs = []Bug{
	{
		Name: "late-attempt-drops-touch", DetectingTest: defaultSeed(1),
		Description: "the winning attempt of a write does not inherit the touch of another",
	},
	{
		Name: "fallback-rules-out-retry", DetectingTest: defaultSeed(3),
		Description: "a first attempt that has timed out accepts a sloppy lookup",
	},
	{
		Name: "forwarder-hides-timeout", DetectingTest: defaultSeed(4), TestSchedule: 3,
		Description: "a first attempt that has timed out is forwarded as a sloppy retry",
	},
	{
		Name: "retry-trusts-clocks", DetectingTest: defaultSeed(5),
		Description: "a sloppy retry spares all versions with later request IDs",
	},
	{
		Name: "sloppy-retry-replaces-nothing", DetectingTest: defaultSeed(6),
		Description: "a sloppy retry without a context replaces no version",
	},
	{
		Name: "ambiguous-delete-succeeds", DetectingTest: defaultSeed(7),
		Description: "a retried delete spares a value within the clock offset, and succeeds",
	},
	{
		Name: "retry-ignores-fallbacks", DetectingTest: defaultSeed(8),
		Description: "a retry takes the owners' word that no attempt was acknowledged",
	},
	{
		Name: "reuse-unconfirmed", DetectingTest: defaultSeed(9),
		Description: "the name of a dropped bucket is reused while two nodes still serve it",
	},
	{
		Name: "drop-stored-first", DetectingTest: defaultSeed(10),
		Description: "a node stores a drop before it has reached a majority",
	},
	{
		Name: "range-read-of-dropped-bucket", DetectingTest: defaultSeed(11),
		Description: "a replica answers a range read of a dropped bucket",
	},
	{
		Name: "split-batch-skips-fsync", DetectingTest: defaultSeed(12),
		Description: "a replica acknowledges a split batch before its fsync",
	},
	{
		Name: "cache-keeps-old-digest", SwarmSeed: 7, Checker: "cached digests",
		Description: "an overwrite that caches only a digest keeps the old one",
	},
}

var defaultEdits = []edit{
	insertAfter("causal/touch.go", "func inheritTouches(vs, from []Version) []Version {",
		`if planted.Is("late-attempt-drops-touch") { return vs }`),
	extendExpr("coordinator/retry.go", "if req.Write.HasTimedOut(began.UnixMilli())", `&& !planted.Is("fallback-rules-out-retry")`),
	extendExpr("node/kv/attempt.go", "if hasTimedOut", `&& !planted.Is("forwarder-hides-timeout")`),
	insertBefore("node/kv/overwrite.go", "earlier, notLater :=",
		`if planted.Is("retry-trusts-clocks") { return requestedBy(0), nil }
		if planted.Is("sloppy-retry-replaces-nothing") && w.Write.Tombstone { return causal.State{}, nil }`),
	extendExpr("node/kv/overwrite.go", "ambiguous.LiveAt(got.AsOf)", `&& !planted.Is("ambiguous-delete-succeeds")`),
	extendExpr("coordinator/retry_all.go", "if !req.Strict", `&& !planted.Is("retry-ignores-fallbacks")`),
	insertBefore("internal/metadata/bucket_ops.go", "if err := c.confirmDrop(",
		`if planted.Is("reuse-unconfirmed") {} else`),
	insertBefore("internal/metadata/bucket_ops.go", "if _, err := c.commit(ctx, opDrop, existing);",
		`if planted.Is("drop-stored-first") {} else`),
	replace("node/replica/replica.go", "err = cmp.Or(r.checkNotDropped(req.Bucket), err)",
		`if !planted.Is("range-read-of-dropped-bucket") { err = cmp.Or(r.checkNotDropped(req.Bucket), err) }`),
	insertBefore("storage/write_merge.go", "pendingCommits = append(commits, pendingCommits...)",
		`if part.items != nil && planted.Is("split-batch-skips-fsync") { commits = nil }`),
	insertAfter("storage/write_item.go", "ch.digest, encoded = it.new.state.Digest(), b.encodeBuf",
		`if it.oldRecordInferred && planted.Is("cache-keeps-old-digest") { ch.digest = it.oldDigest }`),
}
