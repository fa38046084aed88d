package client_test

import (
	"fmt"
	"maps"
	"testing"
	"testing/synctest"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/test/memcluster"
)

// checkBatchDelete writes and deletes more keys than fit in one chunk, along with an invalid key.
// It checks the outcomes and the client's statistics.
func checkBatchDelete(t *testing.T, cluster *memcluster.Cluster) {
	const numValid = 260
	c := openClient(t, cluster)
	var keys []client.Key
	var items []client.PutItem
	for i := range numValid {
		keys = append(keys, client.NewKey(fmt.Sprint("k", i), ""))
		items = append(items, client.PutItem{Key: keys[i], Value: []byte("v")})
	}
	for _, o := range c.BatchPut(t.Context(), bucket, items) {
		if o.Err != nil {
			t.Fatal(o.Err)
		}
	}
	for i, o := range c.BatchDelete(t.Context(), bucket, append([]client.Key{{}}, keys...)) {
		if valid := i > 0; (o.Err == nil) != valid || (o.Written != nil) != valid {
			t.Fatalf("key %d: got %+v, want success=%t", i, o, valid)
		}
	}
	want := map[string]uint64{"ok": numValid, "failed": 1}
	if got := c.Stats().Calls["delete"]; !maps.Equal(got.Outcomes, want) || got.InFlight != 0 {
		t.Errorf("got delete statistics %+v, want outcomes %v", got, want)
	}
	for i, o := range c.BatchGet(t.Context(), bucket, keys) {
		if o.Err != nil || o.Result.Found() {
			t.Fatalf("key %d after its delete: %+v, error %v", i, o.Result, o.Err)
		}
	}
}

func TestBatchDeleteSendsBatches(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := startCluster(t, 1)
		checkBatchDelete(t, cluster)
		if n := cluster.Nodes[0]; n.Calls("BatchDelete") != 2 || n.Calls("Delete") != 0 {
			t.Errorf("got %d batches and %d single deletes, want 2 and 0", n.Calls("BatchDelete"), n.Calls("Delete"))
		}
	})
}
