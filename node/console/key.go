package console

import (
	"cmp"
	"fmt"
	"mime"
	"net/http"
	"net/url"
	"slices"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/tools/humanize"
	"github.com/starling-db/starling/ring"
)

// keyPage is the data of the Key page, which shows one item and lists the items that share its
// partition key.
type keyPage struct {
	Buckets                 []string
	Bucket, Key, Sort, Form string // the user's input; Form is the key encoding, "text" or "hex"
	Codecs                  keyCodecs
	Asked                   bool   // true if the user entered a key
	Problem                 string // the error from reading the item
	Versions                []versionView
	Older                   int    // the number of older siblings that are not shown
	Siblings                bool   // true if the item has concurrent versions
	Answered                int    // the number of replicas that responded to the read
	Stale                   bool   // see client.Result.Stale
	IsOneOwner              bool   // true if the item was read with R = 1
	Resolve                 string // a command that replaces all siblings with one value
	Owners                  []ownerView
	Partition               int
	Located                 bool // true if Owners and Partition are set
	Trace                   *traceView
	Linearizable            bool
	ReadAll                 *link // repeats the read with R=all; nil if that is impossible or was done
	ReadOne                 *link // repeats a read that too few owners answered with R = 1
	// LongKey holds the item's parameters if they do not fit in a URL. The versions then share one
	// download form, so that the page does not repeat the key for each.
	LongKey url.Values
	Items   itemList // the items with the same partition key
	Query   *link    // leads to the page of the partition key
	History *link    // leads to the item's history; nil if backups are off
}

// versionView is one version of an item, formatted for display. Download is the URL of its value,
// or empty if keyPage.LongKey is set. ID identifies the version in a download.
type versionView struct {
	Time, Dot, Expires, Size string
	Deleted                  bool
	formattedValue
	ID, Download string
}

// newVersionView formats a version, using at most budget bytes of HTML for its value.
func newVersionView(v client.Version, budget int) versionView {
	view := versionView{
		Time: humanize.Time(v.Time()), Dot: humanize.Dots([]client.Dot{v.Dot}), Deleted: v.Tombstone,
		Size: humanize.Bytes(uint64(len(v.Value))), ID: formatDot(v.Dot), formattedValue: formatValue(v.Value, budget),
	}
	if !v.Expires.IsZero() {
		view.Expires = humanize.Time(v.Expires)
	}
	return view
}

func (c *console) loadKeyPage(r *http.Request) (pageLayout, string, error) {
	q := r.Form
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
		if b.Name == body.Bucket {
			body.Linearizable = b.Conflict == client.ConflictLinearizable
			body.Codecs = c.keyCodecsOf(b)
		}
	}
	if body.Key != "" {
		body.Asked = true
		key, err := body.Codecs.parse(q)
		if err == nil {
			flags := []string{"--explain"}
			if readsAllReplicas(r) {
				flags = append(flags, "--read", "all", "--strict")
			} else if readsOneOwner(q) {
				flags = append(flags, "--read", "one")
			}
			typed := body.Codecs.arguments(key)
			f.Commands = []string{
				itemCommand("get", body.Bucket, typed, nil, flags...),
				itemCommand("query", body.Bucket, client.Key{Partition: typed.Partition}, nil),
			}
			err = c.readItem(r, &body, key)
		}
		if isUnauthenticated(err) {
			return f, "", err
		}
		if err != nil {
			body.Problem, body.ReadOne = errorMessage(err), oneOwnerLink("/key", q, err)
		}
	}
	f.Body = body
	return f, "key", nil
}

func readsAllReplicas(r *http.Request) bool { return r.Form.Get("replicas") == "all" }

func (c *console) readItem(r *http.Request, body *keyPage, key client.Key) error {
	ctx := r.Context()
	opts := []client.CallOption{client.WithExplain(), readLevel(r.Form)}
	if readsAllReplicas(r) {
		opts = append(opts, client.R(client.All), client.Strict())
	} else if !body.Linearizable {
		params := body.Codecs.params(body.Bucket, key)
		params.Set("replicas", "all")
		body.ReadAll = newLink("Read from all replicas", "/key", params)
	}
	result, err := c.Cluster.Get(ctx, body.Bucket, key, opts...)
	if err != nil {
		return err
	}
	body.fillVersions(key, result)
	body.IsOneOwner = readsOneOwner(r.Form)
	if c.BackupsEnabled != nil && c.BackupsEnabled() {
		body.History = newLink("Show the history of this item", "/history", body.Codecs.params(body.Bucket, key))
	}
	if result.Explain != nil {
		body.Trace = newTraceView(result.Explain)
	}
	if shown, err := c.Cluster.Ring(ctx); err == nil && shown.Epoch != nil { // requires no permission
		body.fillOwners(shown, key.Partition)
	}
	c.listPartition(r, body, key)
	return nil
}

// fillVersions fills in the fields that describe the item's versions.
func (p *keyPage) fillVersions(key client.Key, result *client.Result) {
	p.Siblings = result.Siblings()
	p.Answered, p.Stale = result.Answered, result.Stale
	shown := result.Versions[max(len(result.Versions)-maxShownVersions, 0):] // keep the newest versions
	p.Older = len(result.Versions) - len(shown)
	download := newLink("", "/value", keyCodecs{}.params(p.Bucket, key)) // see serveValue
	p.LongKey = download.Fields
	for _, v := range shown {
		view := newVersionView(v, maxValueBytesPerPage/len(shown))
		if p.LongKey == nil {
			view.Download = download.URL + "&version=" + view.ID
		}
		p.Versions = append(p.Versions, view)
	}
	if p.Siblings {
		p.Resolve = itemCommand("put", p.Bucket, key, []string{"VALUE"}, "--context", result.Context.String())
	}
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
			state := badge{classOK, humanize.Liveness(n.Liveness)}
			if n.Liveness != client.Alive {
				state.Class = classCritical
			}
			p.Owners = append(p.Owners, ownerView{n.Name, n.Zone, state})
		}
	}
}

// listPartition loads one page of the items that share the partition key.
func (c *console) listPartition(r *http.Request, body *keyPage, key client.Key) {
	params := body.Codecs.params(body.Bucket, client.Key{Partition: key.Partition})
	params.Set("after", r.Form.Get("after"))
	if body.IsOneOwner {
		params.Set("replicas", "one")
	}
	source := c.partitionSource(r.Context(), params, body.Codecs, key.Partition, client.Range{})
	source.current = key
	list, err := c.listItems(source)
	if err != nil {
		list.Problem = errorMessage(err)
	}
	body.Items = list
	body.Query = source.pageLink("Filter by sort key", nil)
}

func formatDot(d client.Dot) string { return fmt.Sprintf("%x-%x", uint64(d.Actor), uint64(d.HLC)) }

// serveValue serves one version of an item as a file download. It takes the key in its stored form.
func (c *console) serveValue(w http.ResponseWriter, r *http.Request) {
	_ = r.ParseForm() // a slow upload must not hold the semaphore
	select {
	case c.downloadSem <- struct{}{}:
		defer func() { <-c.downloadSem }()
	default:
		http.Error(w, "Too many concurrent downloads from this node. Try again shortly.", http.StatusServiceUnavailable)
		return
	}
	q := r.Form
	key, err := keyCodecs{}.parse(q)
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
	if result.Stale {
		http.Error(w, "Too few owners answered to find this version. Try again later.", http.StatusServiceUnavailable)
		return
	}
	http.Error(w, "This version of the item no longer exists. Reload the item's page.", http.StatusNotFound)
}
