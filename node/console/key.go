package console

import (
	"bytes"
	"cmp"
	"encoding/base64"
	"encoding/hex"
	"fmt"
	"mime"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/humanize"
	"github.com/starling-db/starling/ring"
)

// keyPage is the data of the Key page, which shows one item and lists the items that share its
// partition key.
type keyPage struct {
	Buckets                 []string
	Bucket, Key, Sort, Form string // the user's input; Form is the key encoding, "text" or "hex"
	Asked                   bool   // true if the user entered a key
	Problem                 string // the error from reading the item
	Versions                []versionView
	Older                   int    // the number of older siblings that are not shown
	Siblings                bool   // true if the item has concurrent versions
	Answered                int    // the number of replicas that responded to the read
	Resolve                 string // a command that replaces all siblings with one value
	Owners                  []ownerView
	Partition               int
	Located                 bool // true if Owners and Partition are set
	Trace                   *traceView
	Items                   []itemRow
	Next                    string // link to the next page of Items
	ItemsProblem            string // the error from listing Items
}

// versionView is one version of an item, formatted for display. Download is the URL of its value.
type versionView struct {
	Time, Dot, Expires, Size string
	Deleted                  bool
	formattedValue
	Download string
}

// itemRow is one row of the item table. Sort is the item's sort key.
type itemRow struct {
	Sort, Value, Link string
	Versions          int
	Shown             bool // true for the item that the page shows in detail
}

// itemsPerPage is the number of items per page.
const itemsPerPage = 50

func (c *console) loadKeyPage(r *http.Request) (pageLayout, string, error) {
	q := r.URL.Query()
	body := keyPage{Bucket: q.Get("bucket"), Key: q.Get("key"), Sort: q.Get("sort"), Form: q.Get("form")}
	f := pageLayout{
		Title: "Key lookup", MenuPath: "/key",
		Commands: []string{"starling get KEY --explain", "starling query KEY"},
	}
	buckets, err := c.Cluster.ListBuckets(r.Context())
	if err != nil {
		return f, "", err
	}
	for _, b := range buckets {
		body.Buckets = append(body.Buckets, b.Name)
		if body.Bucket == "" {
			body.Bucket = b.Name
		}
	}
	if body.Key != "" {
		body.Asked = true
		key, err := parseKey(body.Key, body.Sort, body.Form)
		if err == nil {
			f.Commands = []string{
				itemCommand("get", body.Bucket, key, nil, "--explain"),
				itemCommand("query", body.Bucket, client.Key{Partition: key.Partition}, nil),
			}
			err = c.readItem(r, &body, key)
		}
		if isUnauthenticated(err) {
			return f, "", err
		}
		if err != nil {
			body.Problem = errorMessage(err)
		}
	}
	f.Body = body
	return f, "key", nil
}

// parseKey parses a key from form input, which is either text or hexadecimal.
func parseKey(partition, sort, form string) (key client.Key, err error) {
	key = client.NewKey(partition, sort)
	if form != "hex" {
		return key, nil
	}
	for _, part := range []*[]byte{&key.Partition, &key.Sort} {
		text := strings.TrimPrefix(strings.Join(strings.Fields(string(*part)), ""), "0x")
		if *part, err = hex.DecodeString(text); err != nil {
			return key, fmt.Errorf("invalid hexadecimal key %q: must have two hex digits per byte", text)
		}
	}
	return key, nil
}

// keyQueryParams returns the URL query parameters that identify an item.
func keyQueryParams(bucket string, key client.Key, form string) url.Values {
	text := func(b []byte) string {
		if form == "hex" {
			return hex.EncodeToString(b)
		}
		return string(b)
	}
	v := url.Values{"bucket": {bucket}, "key": {text(key.Partition)}}
	if len(key.Sort) > 0 {
		v.Set("sort", text(key.Sort))
	}
	if form == "hex" {
		v.Set("form", form)
	}
	return v
}

// keyEncoding returns the key encoding to use in links: "text" if the key is printable, or else
// "hex".
func keyEncoding(key client.Key) string {
	if isPrintableKey(key.Partition) && isPrintableKey(key.Sort) {
		return "text"
	}
	return "hex"
}

func (c *console) readItem(r *http.Request, body *keyPage, key client.Key) error {
	ctx := r.Context()
	result, err := c.Cluster.Get(ctx, body.Bucket, key, client.WithExplain())
	if err != nil {
		return err
	}
	body.Siblings, body.Answered = result.Siblings(), result.Answered
	shown := result.Versions[max(len(result.Versions)-maxShownVersions, 0):] // keep the newest versions
	body.Older = len(result.Versions) - len(shown)
	for _, v := range shown {
		view := versionView{
			Time: humanize.Time(v.Time()), Dot: humanize.Dots([]client.Dot{v.Dot}), Deleted: v.Tombstone,
			Size:           humanize.Bytes(uint64(len(v.Value))),
			formattedValue: formatValue(v.Value, maxValueBytesPerPage/len(shown)),
		}
		if !v.Expires.IsZero() {
			view.Expires = humanize.Time(v.Expires)
		}
		values := keyQueryParams(body.Bucket, key, keyEncoding(key))
		values.Set("version", formatDot(v.Dot))
		view.Download = "/value?" + values.Encode()
		body.Versions = append(body.Versions, view)
	}
	if body.Siblings {
		body.Resolve = itemCommand("put", body.Bucket, key, []string{"VALUE"}, "--context", result.Context.String())
	}
	if result.Explain != nil {
		body.Trace = newTraceView(result.Explain)
	}
	if shown, err := c.Cluster.Ring(ctx); err == nil && shown.Epoch != nil { // requires no permission
		body.fillOwners(shown, key.Partition)
	}
	c.listItems(r, body, key)
	return nil
}

// fillOwners fills in the page's Partition and Owners for a partition key.
func (p *keyPage) fillOwners(shown *client.Ring, partition []byte) {
	at := slices.IndexFunc(shown.Buckets, func(b client.Bucket) bool { return b.Name == p.Bucket })
	if at < 0 {
		return
	}
	b, e := shown.Buckets[at], shown.Epoch
	p.Located, p.Partition = true, e.PartitionOf(ring.TokenOf(b.ID, partition))
	for _, id := range e.ActiveOwners(p.Partition, e.Column(b.ID, cmp.Or(b.SharedGroup, b.N))) {
		for _, n := range shown.Nodes {
			if n.ID != id {
				continue
			}
			state := badge{classOK, n.Liveness.String()}
			if n.Liveness != client.Alive {
				state.Class = classCritical
			}
			p.Owners = append(p.Owners, ownerView{n.Name, n.Zone, state})
		}
	}
}

// listItems loads one page of the items that share the partition key.
func (c *console) listItems(r *http.Request, body *keyPage, key client.Key) {
	resume, err := base64.RawURLEncoding.DecodeString(r.URL.Query().Get("after"))
	if err != nil {
		resume = nil
	}
	for page, err := range c.Cluster.Query(r.Context(), body.Bucket, key.Partition, client.Range{
		Limit: itemsPerPage, Resume: resume,
	}) {
		if err != nil {
			body.ItemsProblem = errorMessage(err)
			return
		}
		for _, item := range page.Items {
			row := itemRow{
				Sort: humanize.Printable(item.Key.Sort), Versions: len(item.Versions),
				Shown: bytes.Equal(item.Key.Sort, key.Sort),
			}
			row.Link = "/key?" + keyQueryParams(body.Bucket, item.Key, keyEncoding(item.Key)).Encode()
			if len(item.Versions) > 0 {
				row.Value = valuePreview(item.Versions[len(item.Versions)-1].Value)
			}
			body.Items = append(body.Items, row)
		}
		if len(page.Resume) > 0 {
			values := keyQueryParams(body.Bucket, key, keyEncoding(key))
			values.Set("after", base64.RawURLEncoding.EncodeToString(page.Resume))
			body.Next = "/key?" + values.Encode()
		}
		return // only one page is shown
	}
}

func formatDot(d client.Dot) string { return fmt.Sprintf("%x-%x", uint64(d.Actor), uint64(d.HLC)) }

// serveValue serves one version of an item as a file download.
func (c *console) serveValue(w http.ResponseWriter, r *http.Request) {
	select {
	case c.downloadSem <- struct{}{}:
		defer func() { <-c.downloadSem }()
	default:
		http.Error(w, "Too many concurrent downloads from this node. Try again shortly.", http.StatusServiceUnavailable)
		return
	}
	q := r.URL.Query()
	key, err := parseKey(q.Get("key"), q.Get("sort"), q.Get("form"))
	var result *client.Result
	if err == nil {
		result, err = c.Cluster.Get(r.Context(), q.Get("bucket"), key)
	}
	if err != nil {
		http.Error(w, errorMessage(err), httpStatus(err))
		return
	}
	for _, v := range result.Versions {
		if formatDot(v.Dot) != q.Get("version") {
			continue
		}
		w.Header().Set("Content-Type", "application/octet-stream")
		w.Header().Set("Content-Disposition",
			mime.FormatMediaType("attachment",
				map[string]string{"filename": "value-" + v.Time().UTC().Format(time.DateOnly) + ".bin"}))
		_, _ = w.Write(v.Value)
		return
	}
	http.Error(w, "This version of the item no longer exists. Reload the item's page.", http.StatusNotFound)
}
