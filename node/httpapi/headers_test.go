package httpapi

import (
	"fmt"
	"net/http/httputil"
	"strings"
	"testing"

	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node/config"
)

const sessionHeader = "Starling-Session"

func TestResponseHeadersFit(t *testing.T) {
	// With four nodes, some writes are forwarded.
	cluster := testcluster.New(t, testcluster.Options{Nodes: 4, API: New, Configure: func(_ int, c *config.Config) {
		c.APICORSOrigins = []string{"https://app.example"}
		c.RequestTimeout = maxTimeout
		c.MaxSiblings = 1024
	}})
	for name, test := range map[string]func(*apiCaller){
		"long session": testLongSession, "siblings": testContextOfManySiblings, "joined": testJoinedSessions,
	} {
		t.Run(name, func(t *testing.T) { test(newCaller(t, cluster, nil)) })
	}
}

func (r response) wantSmallHeaders() response {
	r.t.Helper()
	if head := must(httputil.DumpResponse(r.Response, false)); len(head) >= 4096 {
		r.t.Fatalf("the headers have %d bytes:\n%s", len(head), head)
	}
	return r
}

func testLongSession(c *apiCaller) {
	token := newSessionMarker
	do := func(line, body string, headers ...string) response {
		headers = append(headers, sessionHeader, token, "Origin", "https://app.example")
		r := c.do(line+"&explain", body, headers...).want(200).wantSmallHeaders()
		token = r.Header.Get(sessionHeader)
		return r
	}
	belowQuorum := 0
	for i := range 70 {
		if do(fmt.Sprintf("PUT default/items/k%d?w=one", i), "v").field("acknowledged") == "1" {
			belowQuorum++
		}
	}
	if belowQuorum == 0 {
		c.Error("all writes waited for a quorum")
	}
	for range 130 {
		c.do("PUT default/items/hot?durability=memory", "old").want(200)
	}
	read := do("GET default/items/hot?r=all", "")
	c.do("PUT default/items/hot?siblings=keep&w=all", "unseen").want(200)
	do("PUT default/items/hot?w=all", "new", read.contextHeader()...)
	c.do("GET default/items/hot", "").want(300, "#=2", "0.value=unseen", "1.value=new")
	for i := range 70 {
		do(fmt.Sprintf("GET default/items/k%d?r=one", i), "").wantValue("v")
	}
}

func testContextOfManySiblings(c *apiCaller) {
	const put = "PUT default/items/wide?siblings=keep&durability=memory"
	first := newIdempotencyKey()
	c.do(put, "v", first...).want(200)
	for range 199 {
		c.do(put, "v").want(200)
	}
	read := c.do("GET default/items/wide", "").want(300, "#=200").wantSmallHeaders()
	c.do("PUT default/items/wide?w=all", "merged", read.contextHeader()...).want(200)
	c.do(put, "v", first...) // the context has lost this request ID, but the retry must not be applied
	c.do("GET default/items/wide", "").wantValue("merged")
}

// testJoinedSessions grows a token by versions that cannot be evicted, until nothing else fits.
func testJoinedSessions(c *apiCaller) {
	var joined strings.Builder
	var contextRejected, truncated bool
	for i := range 200 {
		item := fmt.Sprintf(" default/items/joined%d", i)
		joined.WriteString(c.do("PUT"+item+"?w=one", "v", sessionHeader, "new").Header.Get(sessionHeader))
		read := c.do("GET"+item+"?r=one&explain", "", sessionHeader, joined.String()).wantValue("v").wantSmallHeaders()
		truncated = truncated || strings.Contains(read.Header.Get("Starling-Explain"), `"truncated":true`)
		if read.Header.Get("Starling-Context") == tooLargeMarker {
			c.do("PUT"+item, "x", read.contextHeader()...).want(400, "reason=INVALID_CONTEXT")
			contextRejected = true
		}
		if token := read.Header.Get(sessionHeader); token == tooLargeMarker {
			c.do("GET"+item, "", sessionHeader, token).want(400, "reason=INVALID_SESSION")
			if i < 64 || !contextRejected || !truncated {
				c.Errorf("the session ended after %d versions; context rejected: %t; trace truncated: %t",
					i, contextRejected, truncated)
			}
			return
		}
	}
	c.Error("the token has dropped versions that are not on a majority")
}
