package console_test

import (
	"fmt"
	"html"
	"io"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node"
	"github.com/starling-db/starling/node/config"
	"github.com/starling-db/starling/node/console"
	"github.com/starling-db/starling/test/long"
)

// browser follows links and forms on the HTTP port of a real node.
type browser struct {
	*testing.T
	cluster *testcluster.Cluster
	client  *client.Client
}

func newBrowser(t *testing.T, bucket client.Bucket) browser { return newBrowserOfNodes(t, 3, bucket) }

func newBrowserOfNodes(t *testing.T, nodes int, bucket client.Bucket) browser {
	cluster := testcluster.New(t, testcluster.Options{
		Nodes:     nodes,
		Configure: func(_ int, cfg *config.Config) { cfg.RepairInterval = 0 },
		Console: func(inside node.Inside) http.Handler {
			c := client.Through(inside.Conn)
			return console.New(console.Options{
				Cluster: c, IsEncrypted: inside.Private, User: inside.User,
				Indexes: func(bucket string) console.Indexes { return c.Indexes(bucket) },
				DescribeSchema: func(b client.Bucket) []console.SchemaFact {
					return []console.SchemaFact{{Name: b.Schema, Value: b.Schema}}
				},
			})
		},
	})
	b := browser{t, cluster, cluster.ClientAt(0)}
	if _, _, err := b.client.CreateBucket(t.Context(), bucket); err != nil {
		t.Fatal(err)
	}
	for _, ix := range bucket.Indexes {
		if err := b.client.Indexes(bucket.Name).Wait(t.Context(), ix.Name, nil); err != nil {
			t.Fatal(err)
		}
	}
	return b
}

func (b browser) put(bucket, partition, sort, value string) {
	b.Helper()
	_, err := b.client.Put(b.Context(), bucket, client.NewKey(partition, sort), []byte(value), client.W(client.All))
	if err != nil {
		b.Fatal(err)
	}
}

// load gets a page, or posts form if it is not nil.
func (b browser) load(path string, form url.Values) (code int, page string) {
	b.Helper()
	target := "http://" + b.cluster.HTTPAddr(0) + path
	var reply *http.Response
	var err error
	if form == nil {
		reply, err = b.cluster.HTTPClient().Get(target)
	} else {
		reply, err = b.cluster.HTTPClient().PostForm(target, form)
	}
	if err != nil {
		b.Fatal(err)
	}
	body, err := io.ReadAll(reply.Body)
	_ = reply.Body.Close()
	if err != nil {
		b.Fatal(err)
	}
	return reply.StatusCode, string(body)
}

// open loads a page that must report no problem and must not refresh automatically.
func (b browser) open(path string, form url.Values) string {
	b.Helper()
	code, page := b.load(path, form)
	if code != http.StatusOK || textMismatch(page, []string{`!class="problem"`, "!data-number"}) != "" {
		b.Fatalf("%s: status %d:\n%.5000s", path, code, page)
	}
	return page
}

var (
	targetPattern = regexp.MustCompile(`(href|action)="([^"]*)"`)
	fieldPattern  = regexp.MustCompile(`name="(\w+)" value="([^"]*)"`)
)

// follow opens the link or submits the form in a piece of HTML.
func (b browser) follow(element string) string {
	b.Helper()
	target := targetPattern.FindStringSubmatch(element)
	if target[1] == "href" {
		return b.open(html.UnescapeString(target[2]), nil)
	}
	form := url.Values{}
	for _, field := range fieldPattern.FindAllStringSubmatch(element, -1) {
		form.Add(field[1], html.UnescapeString(field[2]))
	}
	return b.open(target[2], form)
}

// findLink returns the HTML of the first link or form with the given text, or "".
func findLink(page, text string) string {
	before, _, found := strings.Cut(page, ">"+text+"<")
	if !found {
		return ""
	}
	return before[max(strings.LastIndex(before, "<a "), strings.LastIndex(before, "<form ")):]
}

// listing holds the rows of all pages of a list.
type listing struct {
	links, values         []string
	numPages, largestPage int
}

func (b browser) list(path string) (l listing) {
	b.Helper()
	for page := b.open(path, nil); l.numPages < 100; {
		l.numPages++
		l.largestPage = max(l.largestPage, len(page))
		for _, row := range strings.Split(page, "\n<tr><th>")[1:] {
			link, rest, _ := strings.Cut(row, `<td class="value">`)
			value, _, _ := strings.Cut(rest, "<td")
			value, _, _ = strings.Cut(strings.TrimPrefix(value, "<details><summary>"), "</summary>")
			l.links = append(l.links, link)
			l.values = append(l.values, html.UnescapeString(value))
		}
		next := findLink(page, "Next page")
		if next == "" {
			return l
		}
		page = b.follow(next)
	}
	b.Fatalf("%s does not end", path)
	return l
}

var indexedBucket = client.Bucket{Name: "b", Indexes: []client.Index{{
	Name: "ix", Fields: []client.IndexField{{Pointer: "/s"}, {Pointer: "/n", Type: client.IndexNumber}},
}}}

func TestPagingListsEachItemOnce(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		b := newBrowser(t, indexedBucket)
		var values []string
		for i := range 230 {
			partition, s := "ann", ""
			if i >= 120 {
				partition, s = fmt.Sprint("user", i), "other"
			}
			values = append(values, fmt.Sprintf(`{"n":"%d","s":%q}`, 1000+i, s))
			b.put("b", partition, fmt.Sprintf("%03d", i), values[i])
		}
		check := func() {
			for path, want := range map[string][]string{
				"/items?": values, "/items?prefix=user": values[120:], "/items?prefix=0x61&form=hex": values[:120],
				"/items?prefix=nobody":                                 nil,
				"/partition?key=ann&from=&to=&prefix=":                 values[:120],
				"/partition?key=ann&prefix=0":                          values[:100],
				"/partition?key=ann&from=010&to=115&order=descending":  values[10:116],
				"/index?index=ix&equal=&equal=":                        values,
				"/index?index=ix&equal=%22%22":                         values[:120],
				"/index?index=ix&prefix=ot&order=descending":           values[120:],
				"/index?index=ix&equal=other&equal=&from=1130&to=1200": values[130:201],
				"/index?index=ix&equal=other&equal=1130":               values[130:131],
			} {
				got := b.list(path + "&bucket=b")
				if strings.HasPrefix(path, "/items") {
					slices.Sort(got.values)
				} else if strings.Contains(path, "descending") {
					slices.Reverse(got.values)
				}
				if !slices.Equal(got.values, want) || got.numPages*50 < len(want) {
					t.Errorf("%s lists %d items on %d pages, want %d: %v", path, len(got.values), got.numPages, len(want), got.values)
				}
			}
		}
		check()
		b.cluster.Stop(2)
		check()
	})
}

func TestBrowsingRejectsInvalidInput(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		b := newBrowser(t, indexedBucket)
		for _, c := range []struct {
			path string
			code int
			text string
		}{
			{"/bucket?bucket=nope", 404, "has no bucket"},
			{"/index?bucket=b&index=nope", 404, "has no index"},
			{"/partition?key=a&order=desc", 400, "invalid parameter order"},
			{"/items?after=!", 400, "First page"},
			{"/items?after=AAAA", 400, "First page"},
			{"/items?prefix=xyz&form=hex", 400, "invalid hexadecimal"},
			{"/partition?key=00&from=0&form=hex", 400, "invalid hexadecimal"},
			{"/index?bucket=b&index=ix&equal=&equal=1", 400, "field 2 has a value"},
			{"/index?bucket=b&index=ix&equal=a&equal=many", 400, `value="many"`},
			{"/index?bucket=b&index=ix&equal=a&equal=1&from=2", 400, `class="problem"`},
			{"/index?bucket=b&index=ix&equal=%ff", 400, "not valid UTF-8"},
		} {
			code, page := b.load(c.path, nil)
			if code != c.code || textMismatch(page, []string{c.text, "!items were found"}) != "" {
				t.Errorf("%s: status %d, want %d and %q:\n%s", c.path, code, c.code, c.text, page)
			}
		}
	})
}

// TestEveryKeyCanBeOpened follows each row to its item and downloads the value.
func TestEveryKeyCanBeOpened(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		b := newBrowser(t, indexedBucket)
		longest := strings.Repeat("\x00", 64<<10)
		keys := [][2]string{
			{"\x00\xff", ""}, {"a\r\nb", "\t"}, {" ", " a "}, {"a&sort=b#c+%41", "../.."}, {"0x61", "ü"}, {longest, longest},
		}
		for i := range 8 {
			keys = append(keys, [2]string{"long", fmt.Sprint(strings.Repeat("k", 30<<10), i)})
		}
		for i, key := range keys {
			b.put("b", key[0], key[1], fmt.Sprintf(`{"s":"","n":%d}`, i))
		}
		for _, c := range []struct {
			path            string
			items, maxBytes int
		}{
			{"/items?bucket=b", len(keys), 640 << 10},
			{"/index?bucket=b&index=ix", len(keys), 640 << 10},
			{"/partition?bucket=b&key=long", 8, maxPageBytes},
		} {
			got := b.list(c.path)
			if len(got.links) != c.items || got.largestPage > c.maxBytes {
				t.Errorf("%s: %d items and a page of %d bytes, want %+v", c.path, len(got.links), got.largestPage, c)
			}
			for i, link := range got.links {
				if value := b.follow(findLink(b.follow(link), "Download")); value != got.values[i] {
					t.Errorf("%s: the row of %s leads to %.100s", c.path, got.values[i], value)
				}
			}
		}
	})
}

func TestLargeValuesEndAPage(t *testing.T) {
	long.Test(t) // each page must read megabytes within the console's timeout
	testcluster.Test(t, func(t *testing.T) {
		b := newBrowser(t, indexedBucket)
		for i := range 4 {
			b.put("b", "ann", fmt.Sprint(i), `{"s":"","n":1,"text":"`+strings.Repeat("x", 3<<20)+`"}`)
		}
		for _, path := range []string{"/items?", "/items?prefix=a", "/partition?key=ann", "/index?index=ix"} {
			got := b.list(path + "&bucket=b")
			if len(got.values) != 4 || got.numPages < 2 || got.largestPage > 10<<10 {
				t.Errorf("%s: %d items on %d pages of up to %d bytes", path, len(got.values), got.numPages, got.largestPage)
			}
		}
	})
}

func TestStoredMarkupStaysText(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		const markup = `"'></title></pre><mark>&lt;`
		b := newBrowser(t, client.Bucket{Name: markup, Schema: markup, Indexes: []client.Index{
			{Name: "ix", Fields: []client.IndexField{{Pointer: "/s"}}},
			{Name: "odd", Fields: []client.IndexField{{Pointer: "/" + markup}}},
		}})
		document := fmt.Sprintf(`{"s":%q}`, markup)
		for _, sort := range []string{markup, strings.Repeat(markup, 100)} {
			for _, sibling := range []string{markup, "\x00<mark>", document} {
				b.put(markup, markup, sort, sibling)
			}
		}
		params := url.Values{"bucket": {markup}, "key": {markup}, "prefix": {markup}}.Encode()
		pages := []string{b.open("/bucket?"+params, nil), b.open("/index?index=odd&"+params, nil)}
		for _, path := range []string{"/items?", "/partition?", "/index?index=ix&"} {
			got := b.list(path + params)
			if !slices.Equal(got.values, []string{document, document}) {
				t.Fatalf("%s lists %q", path, got.values)
			}
			pages = append(pages, b.open(path+params, nil), b.follow(got.links[0]), b.follow(got.links[1]))
		}
		for _, page := range pages {
			if text := textMismatch(page, []string{html.EscapeString(markup), "!<mark", `!"'`}); text != "" {
				t.Errorf("the page does not match %q:\n%s", text, page)
			}
		}
	})
}

func TestItemShowsVersionsOfEachReplica(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		b := newBrowser(t, client.Bucket{Name: "locks", Conflict: client.ConflictLinearizable})
		for i := range 5 {
			b.put("default", "cart", "", fmt.Sprint(i))
		}
		list := b.open("/items", nil)
		if !strings.Contains(list, "5 siblings") {
			t.Errorf("the list does not mark the siblings:\n%s", list)
		}
		b.put("default", "json", "", `{"a":1}`)
		if page := b.open("/items", nil); strings.Count(page, "<details>") != 1 ||
			!strings.Contains(page, html.EscapeString("{\n  \"a\": 1\n}")) {
			t.Errorf("the list does not unfold exactly the JSON value:\n%s", page)
		}
		item := b.follow(findLink(list, "cart"))
		all := b.follow(findLink(item, "Read from all replicas"))
		if !strings.Contains(all, "required 3 responses") || strings.Count(all, "and 2 older") < 3 {
			t.Errorf("the trace lacks the versions of a replica:\n%s", all)
		}
		if findLink(b.open("/key?bucket=locks&key=a", nil), "Read from all replicas") != "" {
			t.Error("the page offers a read that a linearizable bucket rejects")
		}
	})
}

func TestBucketPageShowsIndexBuild(t *testing.T) {
	checkPageText(t, unhealthyConsole(t, 5, 16), "/bucket?"+fakeBucket,
		"/price (number)", "building, 40.0%", "no data from starling-eu-central-004", "!Schema",
		"3,218 indexed, 7 skipped")
}

func TestBrowsingSuggestsCommands(t *testing.T) {
	h := unhealthyConsole(t, 5, 16)
	for path, want := range map[string]string{
		"/items?prefix=a":                             "scan %s --prefix a<",
		"/partition?key=k&from=a&order=descending":    "query %s k --from a --reverse<",
		"/index?index=by-price&equal=tea&from=1&to=2": "query %s tea --index by-price --from 1 --to 2<",
	} {
		checkPageText(t, h, path+"&"+fakeBucket, fmt.Sprintf(want, "team-001-shopping-carts"))
	}
}
