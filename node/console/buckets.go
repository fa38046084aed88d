package console

import (
	"cmp"
	"net/http"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/tools/humanize"
)

// bucketRow is one row of the bucket table. Conflict is the conflict policy, and Objectives holds
// the recovery objectives (RPO and RTO).
type bucketRow struct {
	Name, Replicas, R, W, Mode, Conflict, Durability, TTL, Items, Bytes, Objectives, Created string
	Restoring, IsTable                                                                       bool
	// SizeNotes describes the indexes, the streams and the quota, as far as the bucket has them.
	SizeNotes []string
}

// bucketList is the data of the Buckets page.
type bucketList struct {
	Rows           []bucketRow
	First, Last    int    // row numbers of this page, counted from 1
	All            int    // total number of buckets
	Previous, Next string // links to the adjacent pages
}

func (c *console) loadBucketsPage(r *http.Request) (pageLayout, string, error) {
	buckets, err := c.Cluster.ListBuckets(r.Context(), client.WithUsage())
	if err != nil {
		return pageLayout{Title: "Buckets", MenuPath: "/buckets"}, "", err
	}
	from, to, previous, next := paginate(r.URL, len(buckets))
	body := bucketList{First: from + 1, Last: to, All: len(buckets), Previous: previous, Next: next}
	for _, b := range buckets[from:to] {
		row := newBucketRow(b)
		row.IsTable = c.DescribeSchema != nil && len(c.DescribeSchema(b)) > 0
		body.Rows = append(body.Rows, row)
	}
	return pageLayout{
		Title: "Buckets", MenuPath: "/buckets", Commands: []string{"starling bucket list"}, Body: body,
	}, "buckets", nil
}

func newBucketRow(b client.Bucket) bucketRow {
	row := bucketRow{
		Name: b.Name, Replicas: humanize.Replicas(b.N, b.Datacenters), R: b.R.String(), W: b.W.String(),
		Conflict: b.Conflict.String(), Mode: humanize.QuorumMode(b),
		Durability: b.Durability.String(), TTL: formatTTL(b.TTL), Items: "-", Bytes: "-",
		Created: formatTime(b.Created, time.DateOnly), Restoring: b.Restoring, Objectives: "-",
	}
	if b.Conflict == client.ConflictLinearizable {
		row.Conflict = "linearizable"
	}
	if b.NextN != 0 {
		row.Replicas += ", changing to " + humanize.Replicas(b.NextN, b.NextDatacenters)
	}
	if b.Counted {
		row.Items, row.Bytes = formatInt(b.Items), humanize.Bytes(uint64(b.Bytes))
	}
	if b.IndexBytes > 0 {
		row.SizeNotes = append(row.SizeNotes, "indexes: "+humanize.Bytes(uint64(b.IndexBytes)))
	}
	if b.StreamBytes > 0 {
		row.SizeNotes = append(row.SizeNotes, "streams: "+humanize.Bytes(uint64(b.StreamBytes)))
	}
	if b.Quota.MaxBytes > 0 {
		row.SizeNotes = append(row.SizeNotes, "quota: "+humanize.QuotaUse(b.Quota))
	}
	if b.RPO != 0 || b.RTO != 0 {
		row.Objectives = "RPO " + cmp.Or(formatDuration(b.RPO), "not set") +
			", RTO " + cmp.Or(formatDuration(b.RTO), "not set")
	}
	return row
}

// formatTTL formats a bucket's default TTL.
func formatTTL(d time.Duration) string { return cmp.Or(formatDuration(d), "none") }
