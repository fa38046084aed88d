//go:build unix

package compat

import (
	"net/http"
	"strings"
	"testing"

	"github.com/starling-db/starling/test/compat/release"
	"github.com/starling-db/starling/test/long"
	"github.com/starling-db/starling/test/proctest"
)

// TestReceiptsInMixedCluster retries an increment with the request ID that a current node returned. A node
// of release 0.4 must reject that ID instead of counting the increment again.
func TestReceiptsInMixedCluster(t *testing.T) {
	long.Test(t)
	t.Parallel()
	current, err := proctest.Binary()
	must(t, err)
	c, apis := proctest.StartWithAPI(t, proctest.Options{
		Name: "receipts", Nodes: 2, Binary: earlierRelease(t, release.Fourth).starling,
		Args: []string{"--api-shutdown-delay", "0"},
	})
	c.WaitReady()
	const upgraded, old = 0, 1
	c.Terminate(proctest.WaitTimeout, upgraded)
	c.Node(upgraded).Process.Binary = current
	c.Restart(upgraded)
	c.WaitReady()
	vars := map[string]string{}
	want := func(node int, line, text string) {
		s := &apiSession{t: t, client: &http.Client{}, url: "http://" + apis[node], vars: vars}
		if got := s.runLine(line); !strings.Contains(got, text) {
			t.Fatalf("%s on node %d: got %s, want %s", line, node, got, text)
		}
	}
	want(upgraded, `PUT counts Await:"counter" {"n":2,"conflict":"counter"}`, "counts")
	want(upgraded, `POST counts/counters/probe?w=all&strict Await:acknowledged`, "200")
	const add = "POST counts/counters/k?w=all&strict&timeout=1m "
	want(upgraded, add+"Save:request_id", `"Status":200`)
	want(old, add+"Idempotency-Key:$request_id", `"Status":400`)
	want(upgraded, add+"Idempotency-Key:$request_id", `"repeated":true`)
	want(old, "GET counts/counters/k?r=all&timeout=1m", `"value":1}`)
}
