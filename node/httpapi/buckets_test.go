package httpapi

import (
	"strings"
	"testing"

	"github.com/starling-db/starling/internal/testcluster"
)

func TestBucketChangesNameMissedNodes(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		cluster := testcluster.New(t, testcluster.Options{Nodes: 3, API: New})
		c := newCaller(t, cluster, nil)
		wantMissed := func(r response, want string) {
			t.Helper()
			if got := r.Header.Get("Starling-Missed-Nodes"); got != want {
				t.Errorf("missed %q, want %q", got, want)
			}
		}
		c.do("PUT b", "{}").want(201)
		wantMissed(c.do("PATCH b", `{"ttl":"1h"}`).want(200), "")
		cluster.Isolate(2)
		wantMissed(c.do("PATCH b", `{"ttl":"none"}`).want(200), "n3")
		wantMissed(c.do("DELETE b?confirm=b", "").want(204), "n3")
	})
}

func TestStrictBucket(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newCaller(t, testcluster.New(t, testcluster.Options{Nodes: 1, API: New}), nil)
		wantMode := func(query, mode string) {
			t.Helper()
			for _, method := range []string{"PUT", "GET", "DELETE"} {
				trace := c.do(method+" b/items/k?explain&"+query, "").want(200).Header.Get("Starling-Explain")
				if !strings.Contains(trace, `"mode":"`+mode) {
					t.Errorf("%s with %q was not %s: %s", method, query, mode, trace)
				}
			}
		}
		c.do("PUT b", `{"strict":true}`).want(201, "strict=true")
		c.do("PUT b", "{}").want(200, "strict=true")
		c.do("PATCH b", `{"ttl":"1h"}`).want(200, "strict=true")
		wantMode("", "strict")
		wantMode("strict=false", "strict")
		wantMode("sloppy=false", "strict")
		wantMode("sloppy&strict=false", "sloppy")
		c.do("GET b/items/k?sloppy&strict", "").want(400)
		c.do("GET b/items/k?sloppy=maybe", "").want(400)
		c.do("PATCH b", `{"strict":false}`).want(200)
		wantMode("", "sloppy")
		c.do("PUT b", `{"strict":true,"ttl":"1h"}`).want(409)
	})
}
