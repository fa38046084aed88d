package httpapi

import "strings"

func testCounters(c *apiCaller) {
	const counter = " counts/counters/k"
	c.do("PUT counts", `{"conflict":"counter"}`).want(201, "conflict=counter")
	c.do("GET"+counter, "").want(200, "value=0")
	id := newIdempotencyKey()
	for range 2 {
		c.do("POST"+counter+"?delta=-5", "", id...).want(200)
		c.do("POST"+counter, "").want(200)
	}
	c.do("GET"+counter, "").want(200, "value=-3")
	c.do("DELETE"+counter, "").want(200)
	for range 2 {
		c.do("POST"+counter+"?delta=9000000000000000000", "").want(200)
	}
	if got := c.do("GET"+counter, "").want(200).body; !strings.Contains(got, ":18000000000000000000}") {
		c.Errorf("a counter above 64 bits reads as %s", got)
	}
	c.do("POST"+counter, "5").want(400)
	c.do("POST"+counter+"?delta=1.5", "").want(400)
	c.do("GET default/counters/k", "").want(400)
	c.do("POST absent/counters/k", "").want(404, "reason=UNKNOWN_BUCKET")

	c.do("PUT quotas", `{"conflict":"linearizable"}`).want(201)
	for path, advice := range map[string]string{"quotas/counters/k": "/numbers route", "counts/numbers/k": "/counters route"} {
		if got := c.do("POST "+path+"?delta=1", "").want(400).body; !strings.Contains(got, advice) {
			c.Errorf("POST %s does not suggest the %s: %s", path, advice, got)
		}
	}
}

func testCollections(c *apiCaller) {
	const set, user = " merged/sets/team", " merged/maps/user"
	c.do("PUT merged", `{"conflict":"merge"}`).want(201)
	for _, element := range []string{"bob", "a%2Fb", "%ff", "bob"} {
		c.do("PUT"+set+"/"+element, "").want(200)
	}
	c.do("GET"+set+"/bob", "").want(200)
	page := c.do("GET"+set+"?limit=2", "").want(200, "elements.#=2", "elements.0.name=a/b", "elements.1.name=bob")
	c.do("GET"+set+"?page_token="+page.field("next_page_token"), "").want(200, "elements.0.name_base64=/w==")
	c.do("DELETE"+set+"/bob", "").want(200)
	c.do("GET"+set+"/bob", "").want(404)
	c.do("PUT"+set+"/bob", "value").want(400)
	c.do("PUT default/sets/team/bob", "").want(400, "outcome=rejected")

	c.do("PUT"+user+"/name", "Anne").want(200)
	c.do("PUT"+user+"/name", "Ann").want(200)
	c.do("GET"+user+"/name", "").wantValue("Ann")
	c.do("GET"+user, "").want(200, "fields.#=1", "fields.0.name=name", "fields.0.value=Ann")
	if got := must(c.cluster.Client().Collection("merged", "user").Get(c.Context(), "name")); string(got) != "Ann" {
		c.Errorf("the Go client read %q", got)
	}
	c.do("DELETE"+user+"/name", "").want(200)
	c.do("GET"+user, "").want(200, "fields.#=0")
}
