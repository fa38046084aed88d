package httpapi

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/testcluster"
)

var acceptPartial = []string{"Starling-Partial", "true"}

func testRanges(c *apiCaller) {
	c.do("PUT teams", `{"conflict":"merge"}`).want(201)
	for _, field := range strings.Fields("a ab abc ac b") {
		c.do("PUT teams/maps/k/"+field, "v").want(200)
	}
	c.do("GET teams/count/k", "").want(200, "count=5", "complete=true", "next_page_token=")
	c.do("GET teams/count/k?prefix=ab", "").want(200, "count=2")
	c.do("GET teams/query/k?keys_only", "").want(200, "items.0.sort_key=a", "items.0.versions.0.value=", "items.0.context=")
	c.do("GET teams/maps/k?keys_only", "").want(200, "fields.0.name=a", "fields.0.value=")
	for _, query := range []string{
		"", "all=false", "prefix=", "from=", "all&prefix=a", "all&limit=1", "all&page_token=AAAA",
		"to=", "prefix=&to=ab", "from=&to=ab", "prefix=&from=ab", "prefix=a&prefix=ab", "encoding=base64url&from==&to=YWI",
	} {
		c.do("DELETE teams/query/k?"+query, "").want(400)
	}
	c.do("GET teams/watch?r=all", "").want(400)
	c.do("DELETE default/sets/k?all", "").want(400)
	c.do("DELETE teams/query/k?prefix=ab", "").want(200, "deleted=2", "spared=0", "next_page_token=")
	c.do("DELETE teams/maps/k?all", "").want(200, "deleted=3")
	c.do("GET teams/count/k", "").want(200, "count=0")
}

func testIndexBounds(c *apiCaller) {
	c.do("PUT ranks", "").want(201)
	c.buildIndex("ranks", "i", `{"fields":[{"pointer":"","type":"number"}]}`)
	for _, rank := range strings.Fields("1 2 3") {
		c.do("PUT ranks/items/"+rank, rank).want(200)
	}
	c.do("GET ranks/indexes/i/items?after=1&before=3&keys_only", "").
		want(200, "items.#=1", "items.0.partition_key=2", "items.0.context=")
	c.do("GET ranks/indexes/i/items?after=1&from=1", "").want(400)
}

// A count or a range delete that cannot finish succeeds only if the caller accepts a partial result.
func TestUnfinishedRangeIsAnError(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		cluster, tlsConfigFor := startSecureNode(t)
		c := newCaller(t, cluster, tlsConfigFor("admin"))
		for batch := range 11 { // more than one page of a count
			items := make([]string, maxBatchItems)
			for i := range items {
				items[i] = fmt.Sprintf(`{"partition_key":"k","sort_key":"%d-%d","value":""}`, batch, i)
			}
			c.do("POST default/batch/put?siblings=keep", `{"items":[`+strings.Join(items, ",")+`]}`).want(200)
		}
		admin := cluster.Client(client.WithTLS(tlsConfigFor("admin")))
		must(admin.SetUserQuota(t.Context(), "admin", client.UserQuotaChange{BytesPerSecond: 1000}))
		do := func(line string, headers ...string) response {
			time.Sleep(5 * time.Minute) // repays the previous request's debt
			return c.do(line, "", headers...)
		}
		if r := do("GET default/count/k").want(429, "count="); !strings.Contains(r.body, "Starling-Partial") {
			t.Errorf("the error names no remedy: %s", r.body)
		}
		do("GET default/count/k", acceptPartial...).want(200, "complete=false")
		stopped := do("DELETE default/query/k?all").want(504, "outcome=unknown")
		do("DELETE default/query/k?all&page_token="+stopped.field("metadata.next_page_token"), acceptPartial...).want(202)
	})
}
