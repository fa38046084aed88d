package console

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"net/url"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/encoding/shellquote"
	"github.com/starling-db/starling/internal/tools/humanize"
)

// bucketHeader is the heading and the navigation that the pages of a bucket share.
type bucketHeader struct {
	Bucket string
	Tabs   []*link
}

// newBucketHeader returns the header of the page at path. index is the name of the page's index, or "".
func newBucketHeader(b client.Bucket, path, index string) bucketHeader {
	header := bucketHeader{Bucket: b.Name}
	for _, page := range []menuItem{{"/bucket", "Settings"}, {"/items", "All items"}, {"/partition", "Partition key"}} {
		tab := newLink(page.Name, page.Path, url.Values{"bucket": {b.Name}})
		tab.Current = page.Path == path
		header.Tabs = append(header.Tabs, tab)
	}
	for _, ix := range b.Indexes {
		tab := indexLink("Index "+ix.Name, b.Name, ix.Name)
		tab.Current = ix.Name == index
		header.Tabs = append(header.Tabs, tab)
	}
	return header
}

func indexLink(text, bucket, index string) *link {
	return newLink(text, "/index", url.Values{"bucket": {bucket}, "index": {index}})
}

func bucketLayout(title string, b client.Bucket) pageLayout {
	if b.Name != "" {
		title += " · " + humanize.Printable([]byte(b.Name))
	}
	return pageLayout{Title: title, MenuPath: "/buckets"}
}

// findBucket returns the bucket that the parameter "bucket" names. If the parameter is missing,
// findBucket sets it to the default bucket. Every authenticated user may list buckets.
func (c *console) findBucket(ctx context.Context, params url.Values) (client.Bucket, error) {
	name := cmp.Or(params.Get("bucket"), "default")
	params.Set("bucket", name)
	buckets, err := c.Cluster.ListBuckets(ctx, client.OnlyBucket(name))
	if err != nil {
		return client.Bucket{}, err
	}
	for _, b := range buckets {
		if b.Name == name {
			return b, nil
		}
	}
	return client.Bucket{}, fmt.Errorf("%w: the cluster has no bucket %.255q", errNotFound, name)
}

// bucketPage is the data of the page that shows a bucket's settings, indexes and schema.
type bucketPage struct {
	bucketHeader
	Settings       bucketRow
	Indexes        []indexRow
	IndexesProblem string
	SchemaFacts    []SchemaFact
	Schema         formattedValue
}

type indexRow struct {
	Link   *link
	Fields []string
	State  badge
	Notes  []string
}

func (c *console) loadBucketPage(r *http.Request) (pageLayout, string, error) {
	b, err := c.findBucket(r.Context(), r.URL.Query())
	f := bucketLayout("Bucket", b)
	if err != nil {
		return f, "", err
	}
	body := bucketPage{
		bucketHeader: newBucketHeader(b, "/bucket", ""), Settings: newBucketRow(b),
		Schema: formatValue([]byte(b.Schema), maxShownBytes),
	}
	if c.DescribeSchema != nil {
		body.SchemaFacts = c.DescribeSchema(b)
	}
	indexes, err := c.Indexes(b.Name).List(r.Context())
	if err != nil {
		body.IndexesProblem = errorMessage(err)
		indexes = b.Indexes
	}
	for _, ix := range indexes {
		body.Indexes = append(body.Indexes, newIndexRow(b.Name, ix))
	}
	f.Body = body
	f.Commands = []string{
		shellquote.Command("starling bucket show", []string{b.Name}),
		shellquote.Command("starling index list", []string{b.Name}),
	}
	return f, "bucket", nil
}

func newIndexRow(bucket string, ix client.Index) indexRow {
	row := indexRow{Link: indexLink(ix.Name, bucket, ix.Name), State: badge{classInactive, noData}}
	for _, field := range ix.Fields {
		row.Fields = append(row.Fields, formatIndexField(field))
	}
	switch {
	case ix.Ready:
		row.State = badge{classOK, "ready"}
	case len(ix.Building) > 0:
		row.State = badge{classWarning, "building, " + humanize.Percent(ix.Progress)}
		row.Notes = append(row.Notes, "waiting for "+joinTruncated(ix.Building))
	}
	if ix.Counts != nil {
		row.Notes = append(row.Notes, formatInt(ix.Counts.Indexed)+" indexed, "+formatInt(ix.Counts.Skipped)+" skipped")
	}
	if len(ix.Missing) > 0 {
		row.Notes = append(row.Notes, "no data from "+joinTruncated(ix.Missing))
	}
	return row
}
