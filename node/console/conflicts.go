package console

import (
	"net/http"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/encoding/shellquote"
)

// conflictsPage is the data of the Conflicts page, which shows how often last-write-wins has
// discarded a concurrent write, with examples.
type conflictsPage struct {
	Counts         []conflictCountRow
	Previous, Next string // links to the adjacent pages of Counts
	Bucket         string // the bucket that Samples belongs to, or empty
	Samples        []conflictSampleRow
	Missing        string // names of the nodes that did not report their conflicts
}

type conflictCountRow struct{ Bucket, Count string }

// conflictSampleRow is one example of a conflict. Detected is when it was found; Discarded and
// Winner are when the losing and winning versions were written. Link leads to the item's page, and
// is empty if the key is truncated.
type conflictSampleRow struct{ Key, Link, Detected, Discarded, Winner string }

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
		row := conflictSampleRow{
			Key: s.Key.String(), Detected: formatTimeToSecond(s.Detected),
			Discarded: formatTimeToSecond(s.Discarded), Winner: formatTimeToSecond(s.Winner),
		}
		if !s.Truncated {
			row.Link = "/key?" + keyCodecs{}.params(body.Bucket, s.Key).Encode()
		}
		body.Samples = append(body.Samples, row)
	}
	f.Body = body
	return f, "conflicts", nil
}
