package console_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/node/dynamodb/table"
)

const markup = `"></pre><mark>sale</mark>`

// createShop creates an empty DynamoDB table, and a bucket with an index and many kinds of items.
func createShop(t *testing.T, c *client.Client) {
	id := []table.Attribute{{Name: "id", Type: "N"}}
	byStatus := table.Index{
		Name: "by-status", Projection: table.Projection{ProjectionType: "ALL"},
		Key: table.Key{Partition: []table.Attribute{{Name: "status", Type: "S"}}, Sort: id},
	}
	schema := table.Schema{
		Format: table.Format, Name: "invoices", Indexes: []table.Index{byStatus},
		Key: table.Key{Partition: []table.Attribute{{Name: "customer", Type: "S"}}, Sort: id},
	}
	byTotal := []client.IndexField{{Pointer: "/status"}, {Pointer: "/total", Type: client.IndexNumber}}
	for _, b := range []client.Bucket{
		{Name: "invoices", Schema: schema.Encode(), Indexes: []client.Index{{Name: "by-status", Fields: byStatus.Fields()}}},
		{Name: "orders", Indexes: []client.Index{{Name: "by-total", Fields: byTotal}}},
	} {
		if _, _, err := c.CreateBucket(t.Context(), b); err != nil {
			t.Fatal(err)
		}
		if err := c.Indexes(b.Name).Wait(t.Context(), b.Indexes[0].Name, nil); err != nil {
			t.Fatal(err)
		}
	}
	items := [][3]string{
		{"ann", "cart", `{"apples":2}`}, {"ann", "cart", `{"apples":2,"pears":1}`}, {"ann", markup, markup},
		{"ann", "\x00\xff\x10", strings.Repeat("\x89PNG\x00", 100_000)},
		{"ann", strings.Repeat("long", 5000), strings.Repeat("A long note. ", 500)},
	}
	for i := range 60 {
		items = append(items, [3]string{
			fmt.Sprint("customer:", i/3), fmt.Sprintf("2026-03-%02d", i%28+1),
			fmt.Sprintf(`{"status":"paid","total":%d.5,"lines":[{"product":"green tea","count":2}]}`, i),
		})
	}
	for _, item := range items {
		if _, err := c.Put(t.Context(), "orders", client.NewKey(item[0], item[1]), []byte(item[2])); err != nil {
			t.Fatal(err)
		}
	}
}

// TestDataPages checks the pages that show a bucket and its items.
func TestDataPages(t *testing.T) {
	b := openBrowser(t)
	cluster, c := startRealCluster(t)
	createShop(t, c)
	base := "http://" + cluster.Servers[0].HTTP
	const partition = "/partition?bucket=orders&key=ann"
	b.checkPages(base, "", map[string]string{
		"bucket": "/bucket?bucket=invoices", "empty": "/items?bucket=invoices", "items": "/items?bucket=orders",
		"partition": partition, "index": "/index?bucket=orders&index=by-total&equal=paid&from=10&to=15",
		"item": "/key?bucket=orders&key=ann&sort=cart",
	})

	b.do(chromedp.Navigate(base + partition))
	b.waitForText(".items", markup)
	if evalJS[bool](b, `document.querySelector('mark') !== null`) {
		t.Error("a stored key or value became an element")
	}
	b.tabTo(".items button") // the key that is too long for a URL
	b.do(chromedp.KeyEvent(kb.Enter))
	b.waitForText("pre", "A long note.")
}
