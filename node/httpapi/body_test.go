package httpapi

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node/config"
)

func TestBodies(t *testing.T) {
	cluster := testcluster.New(t, testcluster.Options{
		Nodes: 1, API: New, MemoryLimit: 128 << 20,
		Configure: func(_ int, c *config.Config) { c.RequestTimeout = maxTimeout },
	})
	newCaller(t, cluster, nil).do("PUT linear", `{"conflict":"linearizable"}`).want(201)
	for name, test := range map[string]func(*apiCaller){
		"rejected": testRejectedJSON, "accepted": testAcceptedJSON, "none": testEmptyContextIsACondition,
		"idle": testIdleUploads, "stalled": testStalledUpload,
	} {
		t.Run(name, func(t *testing.T) { test(newCaller(t, cluster, nil)) })
	}
}

func testRejectedJSON(c *apiCaller) {
	const put, item = "POST default/batch/put", `{"partition_key":"a","value":"1"}`
	for _, test := range []struct{ line, body, want string }{
		{put, `{"items":[` + item + `,{"partition_key":"s\ud83d","value":""}]}`, "items[1].partition_key contains an unpaired"},
		{put, `{"items":[{"partition_key":"a","value":"\udc00"}]}`, "items[0].value contains an unpaired"},
		{put, `{"items":[{"partition_key":"a","value":"1","VALUE":"2"}]}`, "items[0].VALUE is a duplicate"},
		{put, `{"items":[` + item + `],"items":[` + item + `]}`, "items is a duplicate"},
		{put, `{"items":[` + item + strings.Repeat(",null", 1000) + "," + item + `]}`, "items has more than 1000"},
		{put, `{"items":[{"partition_key":"a","ttl":1}]}`, "ttl"},
		{"POST default/batch/get", `{"items":[{"partition_key":"a","sort_key":"\ud83d"}]}`, "sort_key contains"},
		{"POST default/batch/delete", `{"items":[{"partition_key":"a","partition_key":"b"}]}`, "partition_key is a"},
		{"PUT twice", `{"n":3,"\u006e":1}`, "n is a duplicate"},
		{"PATCH default", `{"w":"all","w":"one"}`, "w is a duplicate"},
		{"PATCH default", `{"w":-1}`, "w: invalid consistency level"},
		{"PATCH default", `{"r":0}`, "r: invalid consistency level"},
		{"PUT default/indexes/i", `{"fields":[{"pointer":"/\ud83d"}]}`, "fields[0].pointer contains"},
	} {
		if got := c.do(test.line, test.body); got.StatusCode != 400 || !strings.Contains(got.body, test.want) {
			c.Errorf("%s %.80s: got %d %.200s, want %q", test.line, test.body, got.StatusCode, got.body, test.want)
		}
	}
}

func testAcceptedJSON(c *apiCaller) {
	for _, test := range [][2]string{
		{"PUT nulls", `{"n":null,"r":null,"ttl":null}`},
		{"PUT null", `null`},
		{"PUT numbers", "\ufeff" + `{"n":1,"r":1,"w":1}`},
		{"PATCH numbers", `{"r":1,"w":"1"}`},
		{"PUT numbers/indexes/i", "\ufeff" + `{"fields":[{"pointer":"/a"}]}`},
		{"POST numbers/batch/put",
			"\ufeff" + `{"Items":[{"partition_key":"k","sort_key":null,"value":"\ud83d\ude00\\ud83d\ufffd"},null]}`},
	} {
		_, read := c.sendRaw(test[0], fmt.Sprintf("Content-Length: %d\r\n\r\n%s", len(test[1]), test[1]))
		if got := read().StatusCode; got >= 300 {
			c.Errorf("%s: status %d", test, got)
		}
	}
	c.do("GET numbers/items/k", "").wantValue("\U0001f600\\ud83d\ufffd")
}

func testEmptyContextIsACondition(c *apiCaller) {
	c.do("PUT linear/items/a", "old", "Starling-Context", "none").want(200)
	c.do("PUT linear/items/a", "new", "Starling-Context", "none").want(412)
	c.do("PUT linear/items/deleted", "old").want(200)
	c.do("DELETE linear/items/deleted", "").want(200)
	c.do("POST linear/batch/put", `{"items":[{"partition_key":"b","value":"new"},
		{"partition_key":"a","value":"new","context":"none"},{"partition_key":"deleted","value":"new","context":"none"}]}`).
		want(200, "failed=1", "results.1.error.status=412")
	c.do("GET linear/items/a", "").wantValue("old")
	c.do("GET linear/items/deleted", "").wantValue("new")
	c.do("POST linear/batch/put?siblings=keep", `{"items":[{"partition_key":"a","value":"new"}]}`).want(200, "failed=0")
}

const largestUploadHeader = "Content-Length: 16777216\r\n\r\n"

func testIdleUploads(c *apiCaller) {
	for range 50 {
		c.sendRaw("PUT default/items/idle", largestUploadHeader+"x")
	}
	c.do("PUT default/items/large", strings.Repeat("x", 300_000)).want(200)
}

func testStalledUpload(c *apiCaller) {
	// The socket buffers are smaller than this part of the body, so the node has reserved memory for it.
	_, read := c.sendRaw("PUT default/items/stalled", largestUploadHeader+strings.Repeat("x", 16<<20-1))
	c.do("PUT default/items/large", strings.Repeat("x", 300_000)).want(200)
	if got := read().StatusCode; got != http.StatusTooManyRequests {
		c.Errorf("the stalled upload has the status %d, want 429", got)
	}
}
