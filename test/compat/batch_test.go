//go:build unix

package compat

import (
	"errors"
	"fmt"
	"testing"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/test/proctest"
)

// batchSize is large enough that every node coordinates some items of a batch.
const batchSize = 100

// checkBatches puts, deletes and reads items in batches with the current client library. The
// requests involve all owners, so they fail if an old node receives a peer request that it does not
// support. Failed requests are retried with new keys, but a wrong result fails the test at once.
func checkBatches(t *testing.T, c *proctest.Cluster, name string) {
	t.Helper()
	cl, attempt := c.Client(), 0
	var err error
	c.Within(proctest.WaitTimeout, "batches succeed", func() bool {
		attempt++
		err = batchRoundTrip(t, cl, fmt.Sprintf("%s-%d", name, attempt))
		return err == nil
	}, func() string { return err.Error() })
}

// batchRoundTrip writes new items, deletes the first half, and checks that a batch read finds
// exactly the second half.
func batchRoundTrip(t *testing.T, cl *client.Client, prefix string) (err error) {
	t.Helper()
	const bucket, deleted = "default", batchSize / 2
	keys, items := make([]client.Key, batchSize), make([]client.PutItem, batchSize)
	for i := range keys {
		keys[i] = client.NewKey(fmt.Sprintf("%s-%d", prefix, i), "")
		items[i] = client.PutItem{Key: keys[i], Value: keys[i].Partition}
	}
	write := []client.CallOption{client.W(client.All), client.Strict()}
	puts := cl.BatchPut(t.Context(), bucket, items, write...)
	for _, o := range append(puts, cl.BatchDelete(t.Context(), bucket, keys[:deleted], write...)...) {
		err = errors.Join(err, o.Err)
	}
	if err != nil {
		return err
	}
	for i, got := range cl.BatchGet(t.Context(), bucket, keys, client.R(client.All), client.Strict()) {
		if got.Err != nil {
			return got.Err
		}
		if got.Result.Found() != (i >= deleted) {
			t.Errorf("%s: found is %t, want %t", keys[i].Partition, got.Result.Found(), i >= deleted)
		}
		for _, v := range got.Result.Versions {
			if !v.Tombstone && string(v.Value) != string(items[i].Value) {
				t.Errorf("%s: value is %q, want %q", keys[i].Partition, v.Value, items[i].Value)
			}
		}
	}
	return nil
}
