//go:build unix

package compat

import (
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/test/compat/release"
	"github.com/starling-db/starling/test/long"
	"github.com/starling-db/starling/test/proctest"
)

// TestRangesInMixedCluster checks queries, scans and repair of a wide partition key between a current
// node and one of release 0.3. Dead spans, surveys and range sums have no feature level, so each must
// fall back by itself.
func TestRangesInMixedCluster(t *testing.T) {
	long.Test(t)
	earlier := earlierRelease(t, release.Third).starling
	current, err := proctest.Binary()
	if err != nil {
		t.Fatal(err)
	}
	// The hint rate leaves the differences to queries and repair.
	c, apis := proctest.StartWithAPI(t, proctest.Options{
		Name: "ranges", Nodes: 2, Binary: earlier, Args: []string{"--repair-interval", "0", "--hint-rate", "1KiB"},
	})
	c.WaitReady()
	queue := fillQueue(t, c.Client(), 2500)
	c.Node(0).Process.Binary = current
	for _, repair := range []bool{false, true} {
		for stale := range c.Size() {
			c.Terminate(proctest.WaitTimeout, stale)
			one := []client.CallOption{client.R(client.One), client.W(client.One)}
			for _, o := range c.Client().BatchDelete(t.Context(), "default", queue[:600], one...) {
				if o.Err != nil {
					t.Fatal(o.Err)
				}
			}
			queue = queue[600:]
			c.Restart(stale)
			c.WaitReady()
			if repair {
				for _, command := range []string{"repair", "verify"} {
					if got := runCommand(t, current, c.Node(stale).Client, command); got.code != 0 {
						t.Fatalf("%s on node %d: %+v", command, stale, got)
					}
				}
			}
			for _, api := range apis {
				checkQueue(t, "http://"+api+"/v1/buckets/default", queue)
			}
		}
	}
}

// fillQueue writes n items under one partition key. Each value equals its sort key.
func fillQueue(t *testing.T, cl *client.Client, n int) (keys []client.Key) {
	var items []client.PutItem
	for i := range n {
		keys = append(keys, client.NewKey("queue", fmt.Sprintf("%05d", i)))
		items = append(items, client.PutItem{Key: keys[i], Value: keys[i].Sort})
	}
	for _, o := range cl.BatchPut(t.Context(), "default", items, client.W(client.All)) {
		if o.Err != nil {
			t.Fatal(o.Err)
		}
	}
	return keys
}

// checkQueue checks that each kind of range read returns exactly the given items.
func checkQueue(t *testing.T, bucketURL string, queue []client.Key) {
	for _, path := range []string{"/items?keys_only=true&", "/items?", "/query/queue?", "/query/queue?reverse=true&"} {
		got := readAllPages(t, bucketURL+path+"r=all&timeout=1m")
		if strings.Contains(path, "reverse") {
			slices.Reverse(got)
		}
		matches := func(item listedItem, key client.Key) bool {
			hasValue := len(item.Versions) == 1 && item.Versions[0].Value == item.SortKey
			return item.SortKey == string(key.Sort) && (hasValue || strings.Contains(path, "keys_only"))
		}
		if !slices.EqualFunc(got, queue, matches) {
			t.Fatalf("%s%s: got %d items that differ from the %d live ones", bucketURL, path, len(got), len(queue))
		}
	}
}

type listedItem struct {
	SortKey  string `json:"sort_key"`
	Versions []struct{ Value string }
}

func readAllPages(t *testing.T, url string) (items []listedItem) {
	for next := url; ; {
		response, err := http.Get(next)
		if err != nil {
			t.Fatal(err)
		}
		var page struct {
			Items  []listedItem
			Token  string `json:"next_page_token"`
			Detail string
		}
		err = json.NewDecoder(response.Body).Decode(&page)
		_ = response.Body.Close()
		if err != nil || response.StatusCode != http.StatusOK {
			t.Fatalf("%s: %s, %v: %s", next, response.Status, err, page.Detail)
		}
		items = append(items, page.Items...)
		if page.Token == "" {
			return items
		}
		next = url + "&page_token=" + page.Token
	}
}
