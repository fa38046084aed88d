package httpapi

func testSessions(c *apiCaller) {
	const header, item = "Starling-Session", " default/items/in-session"
	empty := c.do("GET"+item, "", header, "new").want(404).Header.Get(header)
	written := c.do("PUT"+item+"?w=one", "v", header, empty).want(200).Header.Get(header)
	if len(written) <= len(empty) {
		c.Errorf("the token %q does not list the write; it was %q", written, empty)
	}
	c.do("GET"+item+"?r=one", "", header, written).wantValue("v")
	c.do("GET"+item, "", header, written[1:]).want(400, "reason=INVALID_SESSION")
	c.do("GET default/items", "", header, written).want(400)
}
