package httpapi

import "strings"

func testTTLChanges(c *apiCaller) {
	for _, item := range []string{" default/items/login", " linear/items/login"} {
		touch := "POST" + strings.Replace(item, "items", "touch", 1)
		c.do(touch+"?ttl=1h", "").want(404, "reason=NOT_FOUND", "outcome=rejected")
		created := c.do("PUT"+item+"?ttl=1h&keep_ttl", "a").want(200).field("expires")
		c.do("PUT"+item+"?ttl=9h&keep_ttl", "b").want(200, "expires="+created)
		c.do(touch, "").want(400)
		if touched := c.do(touch+"?ttl=2d", "").want(200).field("expires"); created == "" || touched <= created {
			c.Errorf("%s expires at %q, and after the touch at %q", item, created, touched)
		}
		c.do(touch+"?ttl=none", "").want(200, "expires=")
		c.do("GET"+item, "").wantValue("b")
	}
	c.do("PUT default/items/login?siblings=keep", "c").want(200)
	c.do("POST default/touch/login?ttl=1h", "").want(409)
	const batch = `{"items":[{"partition_key":"login","value":"d"}]}`
	c.do("POST default/batch/put?r=all&siblings=keep", batch).want(400)
	c.do("POST default/batch/put?r=all&keep_ttl&ttl=1h", batch).
		want(200, "results.0.written.version_count=1", "results.0.written.expires=")
}

func testNumbers(c *apiCaller) {
	const number = " linear/numbers/stock"
	c.do("GET"+number, "").want(200, "value=0")
	window := c.do("POST"+number+"?delta=5&ttl=1h&keep_ttl", "").want(200).field("written.expires")
	c.do("POST"+number+"?delta=-3&if_at_least=3&ttl=2h&keep_ttl", "").want(200, "value=2", "written.expires="+window)
	c.do("POST"+number+"?delta=-3&if_at_least=3", "").want(412, "current.value=2")
	c.do("POST"+number+"?if_at_least=1&if_value=2", "").want(400)
	c.do("POST"+number, "", "Starling-Context", "none").want(412)
	c.do("GET"+number+"?int64=float", "").want(400)
	c.do("GET default/numbers/stock", "").want(400)

	const add = `{"token":"large","actions":[{"op":"put","bucket":"linear","partition_key":"text","value":"x"},
		{"op":"add","bucket":"linear","partition_key":"stock","delta":"9007199254740991"}]}`
	for _, r := range []response{
		c.do("POST /v1/transactions/write?int64=string", add).want(200, "numbers.#=1", "numbers.0.action=1"),
		c.do("GET"+number+"?int64=string", ""),
		c.do("POST"+number+"?int64=string&delta=0", ""),
	} {
		if !strings.Contains(r.body, `"value":"9007199254740993"`) {
			c.Errorf("%s: %s", r.Request.URL, r.body)
		}
	}
	c.do("GET linear/numbers/text", "").want(412)
	c.do("DELETE linear/items/text?if_value=y", "").want(412)
	c.do("DELETE linear/items/text?if_value=x", "").want(200)
}

func testWait(c *apiCaller) {
	const item = " linear/items/awaited"
	etag := c.do("PUT"+item, "old").want(200).Header.Get("Etag")
	_, read := c.sendRaw("GET"+item+"?wait", "If-None-Match: "+etag+"\r\n\r\n")
	c.do("GET"+item+"?wait&timeout=4s", "", "If-None-Match", etag).want(304)
	changed := c.do("PUT"+item, "new").want(200).Header.Get("Etag")
	if r := read(); r.StatusCode != 200 || r.Header.Get("Etag") != changed {
		c.Errorf("the wait ended with status %d and the tag %s, want %s", r.StatusCode, r.Header.Get("Etag"), changed)
	}
	c.do("GET default/items/awaited?wait", "").want(400)
}
