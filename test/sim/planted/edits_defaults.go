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
	insertBefore("internal/metadata/bucket_ops.go", "if err := c.confirmDrop(",
		`if planted.Is("reuse-unconfirmed") {} else`),
	insertBefore("internal/metadata/bucket_ops.go", "if _, err := c.commit(ctx, opDrop, existing);",
		`if planted.Is("drop-stored-first") {} else`),
	replace("node/replica/replica.go", "err = cmp.Or(r.checkNotDropped(req.Bucket), err)",
		`if !planted.Is("range-read-of-dropped-bucket") { err = cmp.Or(r.checkNotDropped(req.Bucket), err) }`),
	insertBefore("storage/write_merge.go", "pendingCommits = append(commits, pendingCommits...)",
		`if part.items != nil && planted.Is("split-batch-skips-fsync") { commits = nil }`),
	insertAfter("storage/write_item.go", "ch.digest = it.new.state.Digest()",
		`if it.oldRecordInferred && planted.Is("cache-keeps-old-digest") { ch.digest = it.oldDigest }`),
}
