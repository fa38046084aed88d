package console

import (
	"cmp"
	"net/http"
	"slices"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/encoding/shellquote"
)

// conflictsPage is the data of the Conflicts page, which shows how often reads have returned siblings, and
// how often last-write-wins has discarded a concurrent write, with examples.
type conflictsPage struct {
	Counts         []conflictCountRow
	Previous, Next string // links to the adjacent pages of Counts
	Bucket         string // the bucket that Samples and SiblingSamples belong to, or empty
	Samples        []conflictSampleRow
	Missing        string // names of the nodes that did not report their conflicts

	Siblings        []client.BucketSiblings // the buckets with the most such reads
	MoreSiblings    int                     // the number of buckets that Siblings omits
	SiblingSamples  []siblingSampleRow
	SiblingsMissing string // names of the nodes that responded, but do not count these reads
}

type conflictCountRow struct{ Bucket, Count string }

// sampledKey is the key of an example. Link leads to the item's page, and is empty if the key is truncated.
type sampledKey struct{ Key, Link string }

func newSampledKey(bucket string, key client.Key, truncated bool) sampledKey {
	if truncated {
		return sampledKey{Key: key.String()}
	}
	return sampledKey{key.String(), "/key?" + keyCodecs{}.params(bucket, key).Encode()}
}

// conflictSampleRow is one example of a conflict. Detected is when it was found; Discarded and
// Winner are when the losing and winning versions were written.
type conflictSampleRow struct {
	sampledKey
	Detected, Discarded, Winner string
}

// siblingSampleRow is one example of a read that returned siblings.
type siblingSampleRow struct {
	sampledKey
	Read   string
	Values int
}

// loadConflictsPage loads the Conflicts page. It bypasses the caches that all users share, because
// the page shows item keys, which not every user may read.
func (c *console) loadConflictsPage(r *http.Request) (pageLayout, string, error) {
	const command = "starling debug conflicts"
	body := conflictsPage{Bucket: r.URL.Query().Get("bucket")}
	f := pageLayout{Title: "Conflicts", MenuPath: "/buckets", Commands: []string{command}}
	query := &client.ConflictQuery{SampleBucket: body.Bucket}
	a, err := c.Cluster.Activity(r.Context(), client.ActivityScope{Conflicts: query})
	if err != nil {
		return f, "", err
	}
	if body.Bucket != "" {
		f.Commands = append(f.Commands, shellquote.Command(command, nil, "--bucket", body.Bucket))
	}
	from, to, previous, next := paginate(r.URL, len(a.Conflicts.Buckets))
	body.Previous, body.Next, body.Missing = previous, next, joinTruncated(a.Conflicts.Missing)
	for _, b := range a.Conflicts.Buckets[from:to] {
		body.Counts = append(body.Counts, conflictCountRow{b.Bucket, formatInt(b.Count)})
	}
	for _, s := range a.Conflicts.Samples {
		body.Samples = append(body.Samples, conflictSampleRow{
			newSampledKey(body.Bucket, s.Key, s.Truncated),
			formatTimeToSecond(s.Detected), formatTimeToSecond(s.Discarded), formatTimeToSecond(s.Winner),
		})
	}
	body.fillSiblings(a.Conflicts)
	f.Body = body
	return f, "conflicts", nil
}

func (p *conflictsPage) fillSiblings(report *client.ConflictReport) {
	r := report.Siblings // never nil, because the console calls its own node
	slices.SortStableFunc(r.Buckets, func(a, b client.BucketSiblings) int { return cmp.Compare(b.Reads, a.Reads) })
	p.Siblings = r.Buckets[:min(len(r.Buckets), rowsPerPage)]
	p.MoreSiblings = len(r.Buckets) - len(p.Siblings)
	p.SiblingsMissing = joinTruncated(slices.DeleteFunc(r.Missing,
		func(node string) bool { return slices.Contains(report.Missing, node) }))
	for _, s := range r.Samples {
		p.SiblingSamples = append(p.SiblingSamples,
			siblingSampleRow{newSampledKey(p.Bucket, s.Key, s.Truncated), formatTimeToSecond(s.Read), s.Values})
	}
}
