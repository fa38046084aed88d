package doctor

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/tools/humanize"
)

// fetchSiblingReads returns the counts of the reads that returned siblings, or nil if they are unavailable.
// The request names no bucket, so it needs only the view permission and returns no keys.
func fetchSiblingReads(ctx context.Context, c Cluster) *client.SiblingReport {
	a, err := c.Activity(ctx, client.ActivityScope{Conflicts: &client.ConflictQuery{}})
	if err != nil {
		return nil // the counts never indicate a problem, so the other checks must run without them
	}
	return a.Conflicts.Siblings
}

// checkSiblings names the buckets in which reads have returned siblings, most affected first. That is normal
// for an application that merges them, which the cluster cannot know. Without such reads the check has no
// finding, because items that no client has read since the nodes started may still have siblings.
func checkSiblings(s *clusterState) []Finding {
	if s.siblings == nil || len(s.siblings.Buckets) == 0 {
		return nil
	}
	var names []string
	var reads uint64
	var last time.Time
	byReads := func(a, b client.BucketSiblings) int { return cmp.Compare(b.Reads, a.Reads) }
	for _, b := range slices.SortedStableFunc(slices.Values(s.siblings.Buckets), byReads) {
		names = append(names, humanize.Printable([]byte(b.Bucket)))
		reads += b.Reads
		if b.LastRead.After(last) {
			last = b.LastRead
		}
	}
	noun := "buckets "
	if len(names) == 1 {
		noun = "bucket "
	}
	return []Finding{{
		State: StateOK,
		Message: humanize.Plural(int(reads), "read", "reads") + " returned siblings in " + noun + joinNames(names) +
			", most recently at " + last.UTC().Format(time.RFC3339),
		Help: "this is normal if the application merges them; otherwise, see docs/develop/choosing.md#choose-a-policy, " +
			"and list the keys: starling debug conflicts --bucket BUCKET",
	}}
}
