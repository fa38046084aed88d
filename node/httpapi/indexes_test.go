package httpapi

import (
	"fmt"
	"slices"
	"time"
)

func (c *apiCaller) buildIndex(bucket, name, definition string) {
	c.do("PUT "+bucket+"/indexes/"+name, definition).want(201)
	deadline := time.Now().Add(time.Minute)
	for c.do("GET "+bucket+"/indexes", "").want(200).field("indexes.0.ready") == "false" {
		if time.Now().After(deadline) { // no sleep: the node rate-limits these requests
			c.Fatalf("index %s of bucket %s is not ready after a minute", name, bucket)
		}
	}
}

func testIndexes(c *apiCaller) {
	const definition = `{"fields":[{"pointer":"/kind"},{"pointer":"/price","type":"number"}]}`
	for _, policy := range []string{"siblings", "lww", "merge", "linearizable"} {
		bucket := "indexed-" + policy
		index := " " + bucket + "/indexes/price"
		put := func(key, price string) {
			c.do("PUT "+bucket+"/items/"+key, fmt.Sprintf(`{"kind":"x","price":%s}`, price)).want(200)
		}
		want := func(query string, keys ...string) {
			var got []string
			for token := ""; len(got) <= len(keys); {
				page := c.do("GET"+index+"/items?limit=1&equal=x"+query+token, "").want(200)
				if page.field("items.#") == "1" {
					got = append(got, page.field("items.0.partition_key"))
				}
				next := page.field("next_page_token")
				if next == "" {
					break
				}
				token = "&page_token=" + next
			}
			if !slices.Equal(got, keys) {
				c.Errorf("%s %s: got %q, want %q", policy, query, got, keys)
			}
			c.do("GET"+index+"/items?equal=x"+query, "").want(200, fmt.Sprint("items.#=", len(keys)))
		}
		c.do("PUT "+bucket, `{"conflict":"`+policy+`"}`).want(201)
		put("a", "10")
		put("b", "1")
		c.buildIndex(bucket, "price", definition)
		put("b", `"9.5"`)
		put("c", "-3e2")
		put("d", "null")
		want("", "c", "b", "a")
		want("&from=0&to=1e1&reverse", "a", "b")
		want("&equal=1")
		c.do("GET"+index+"/items?equal=x&equal=cheap", "").want(400)
		c.do("PUT"+index, definition).want(204)
		c.do("PUT"+index, `{"fields":[{"pointer":"/other"}]}`).want(409, "reason=INDEX_EXISTS")
		c.do("DELETE"+index, "").want(204)
		c.do("GET"+index+"/items", "").want(404, "reason=UNKNOWN_INDEX")
	}
}
