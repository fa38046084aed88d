package httpapi

import (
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
