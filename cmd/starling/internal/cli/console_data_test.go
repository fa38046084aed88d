package cli

import (
	"context"
	"html"
	"io"
	"net"
	"net/http"
	"net/url"
	"regexp"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/starling-db/starling/cmd/starling/internal/cli/servercmd"
	"github.com/starling-db/starling/node"
	"github.com/starling-db/starling/node/dynamodb/attr"
	"github.com/starling-db/starling/node/dynamodb/table"
	"github.com/starling-db/starling/test/memcluster"
)

func startWithConsole(t *testing.T) cli {
	return cli{cluster: memcluster.StartWithOptions(t, func(o *node.Options) { o.Console = servercmd.NewConsole }, "default")}
}

// wantConsolePage loads a page, checks that it has the given parts, and returns it without HTML escapes.
func (c cli) wantConsolePage(t *testing.T, path string, parts ...string) string {
	t.Helper()
	browser := http.Client{Transport: &http.Transport{
		DisableKeepAlives: true,
		DialContext:       func(ctx context.Context, _, _ string) (net.Conn, error) { return c.cluster.Dial(ctx, "n1:7403") },
	}}
	resp, err := browser.Get("http://localhost" + path)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	page := html.UnescapeString(string(body))
	for _, part := range parts {
		if !strings.Contains(page, part) {
			t.Errorf("%s lacks %+q:\n%s", path, part, page[max(strings.Index(page, "<main"), 0):])
		}
	}
	return page
}

func TestConsoleShowsTextAsText(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startWithConsole(t)
		for _, text := range ordinaryTexts {
			c.mustRun(t, "set", text, text)
			c.wantConsolePage(t, "/items", ">"+text+"</a>", `<td class="value">`+text+"<")
			c.wantConsolePage(t, "/key?key="+url.QueryEscape(text), ">"+text+"</pre>")
		}
		c.mustRun(t, "set", "k", "a\u202eb", "--sort", "c\u2067d")
		c.mustRun(t, "set", "json", "[\"a\u202e\u009bb\"]")
		pages := c.wantConsolePage(t, "/items", `>a\u202eb<`, `>c\u2067d<`) +
			c.wantConsolePage(t, "/key?form=hex&key=6b&sort=63e281a764", `>a\u202eb</pre>`) +
			c.wantConsolePage(t, "/key?key=json", `"a\u202e\u009bb"`)
		if strings.ContainsAny(pages, "\u202e\u2067\u009b") {
			t.Errorf("a page contains a control character: %+q", pages)
		}
	})
}

func TestConsoleFindsTableKeys(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startWithConsole(t)
		create := func(name string, partition, sort attr.Type, items string) {
			schema := table.Schema{Format: table.Format, Key: table.Key{
				Partition: []table.Attribute{{Name: "p", Type: partition}}, Sort: []table.Attribute{{Name: "s", Type: sort}},
			}}
			c.createWithSchema(t, name, schema.Encode())
			c.stdin = items
			c.mustRun(t, "import", name, "-")
		}
		create("numbers", attr.Number, attr.Number,
			`{"p":{"N":"42"},"s":{"N":"-1.5"}}`+"\n"+`{"p":{"N":"42"},"s":{"N":"9"}}`+"\n"+`{"p":{"N":"42"},"s":{"N":"10"}}`)
		create("blobs", attr.Binary, attr.Binary, `{"p":{"B":"AP8="},"s":{"B":"YWJjZA=="}}`+"\n"+`{"p":{"B":"YW5u"},"s":{"B":"YQ=="}}`)

		c.wantConsolePage(t, "/key?bucket=numbers&key=42&sort=-1.50", "shown as JSON", "starling get 42 --bucket numbers --sort -1.5")
		c.wantConsolePage(t, "/key?bucket=numbers&key=42", "also have a sort key", ">-1.5</a>")
		c.wantConsolePage(t, "/key?bucket=numbers&key=x", "not a valid number")
		c.wantConsolePage(t, "/partition?bucket=numbers&key=42&from=9&to=1e1", "2 items", "starling query numbers 42 --from 9 --to 10")
		c.wantConsolePage(t, "/partition?bucket=numbers&key=42&prefix=1", "does not apply to a number")
		c.wantConsolePage(t, "/items?bucket=numbers&prefix=4", "does not apply to a number")
		c.wantConsolePage(t, "/key?bucket=blobs&key=AP8%3D&sort=YWJjZA%3D%3D", "shown as JSON")
		c.wantConsolePage(t, "/key?bucket=blobs&key=00ff&sort=61626364&form=hex", "shown as JSON")
		c.wantConsolePage(t, "/key?bucket=blobs&key=ann&sort=a", "shown as JSON")
		c.wantConsolePage(t, "/items?bucket=blobs&prefix=AA%3D%3D", "1 item", ">AP8=</a>")

		for bucket, want := range map[string]int{"numbers": 3, "blobs": 2} {
			links := regexp.MustCompile(`<th><a href="(.*?)"`).FindAllStringSubmatch(c.wantConsolePage(t, "/items?bucket="+bucket), -1)
			if len(links) != want {
				t.Errorf("%s has the links %q", bucket, links)
			}
			for _, link := range links {
				page := c.wantConsolePage(t, link[1], "shown as JSON", "Download")
				c.wantConsolePage(t, regexp.MustCompile(`/value\?[^"]*`).FindString(page), `{"p":`)
			}
		}
	})
}
