package console

import (
	"net/http"
	"net/url"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/encoding/shellquote"
	"github.com/starling-db/starling/internal/tools/humanize"
)

// topPage is the data of the Top page, which shows the busiest buckets, users and keys, and the largest
// partition keys.
type topPage struct {
	Bucket               string // the selected bucket, or empty
	Window               string
	Missing              string // names of the nodes that did not report their load
	Total                topRow
	Buckets, Users, Keys []topRow
	Largest              []largeKeyRow
}

// topRow is the load of a bucket, user or key. A link is empty if there is no page to lead to.
type topRow struct {
	Bucket, BucketLink, User, Key, KeyLink string
	Requests, Share, Writes, Bytes         string
}

type largeKeyRow struct {
	Bucket, Key, KeyLink string
	Items, Bytes         uint64
}

// loadTopPage loads the Top page. It bypasses the caches that all users share, because the page shows
// item keys, which not every user may read.
func (c *console) loadTopPage(r *http.Request) (pageLayout, string, error) {
	bucket := r.URL.Query().Get("bucket")
	f := pageLayout{Title: "Top", MenuPath: "/top", Commands: []string{"starling top"}}
	t, err := c.Cluster.Top(r.Context(), client.TopScope{Bucket: bucket, Largest: true, MinWindow: time.Second})
	if err != nil {
		return f, "", err
	}
	if bucket != "" {
		f.Commands[0] = shellquote.Command("starling top", nil, "--bucket", bucket)
	}
	body := topPage{
		Bucket: bucket, Window: formatAge(t.Window), Missing: joinTruncated(t.Missing), Total: newTopRow(t, t.Total),
		Buckets: newTopRows(t, t.Buckets), Users: newTopRows(t, t.Users), Keys: newTopRows(t, t.Keys),
	}
	for _, k := range t.Largest {
		body.Largest = append(body.Largest, largeKeyRow{
			Bucket: k.Bucket, Key: humanize.TopKey(k.TopKey), KeyLink: topKeyLink("/partition", k.Bucket, k.TopKey),
			Items: k.Items, Bytes: k.Bytes,
		})
	}
	f.Body, f.Status = body, c.localStatus(r.Context())
	return f, "top", nil
}

func newTopRows(t *client.Top, entries []client.TopEntry) (rows []topRow) {
	for _, e := range entries {
		rows = append(rows, newTopRow(t, e))
	}
	return rows
}

func newTopRow(t *client.Top, e client.TopEntry) topRow {
	row := topRow{
		Bucket: humanize.TopBucket(e), User: humanize.TopUser(e),
		Key: humanize.TopKey(e.TopKey), KeyLink: topKeyLink("/key", e.Bucket, e.TopKey),
		Requests: formatNumber(e.RequestRate), Share: humanize.RequestShare(t, e), Writes: formatNumber(e.WriteRate),
		Bytes: humanize.ByteRate(e.ByteRate),
	}
	if e.Bucket != "" {
		row.BucketLink = "/top?" + url.Values{"bucket": {e.Bucket}}.Encode()
	}
	return row
}

// topKeyLink returns a link to a key's page, or "" unless the whole key is known.
func topKeyLink(path, bucket string, k client.TopKey) string {
	if k.Hidden || k.Truncated {
		return ""
	}
	return path + "?" + keyCodecs{}.params(bucket, k.Key).Encode()
}
