package httpapi

import "strings"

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
