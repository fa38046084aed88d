//go:build unix

package proctest

import (
	"errors"
	"flag"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/test/long"
)

var numDeleteFaults = flag.Int("delete-faults", 6, "faults in TestDeletedItemsStayDeleted")

// TestDeletedItemsStayDeleted lets 20 clients with default settings each update an item 140 times during a
// partition, a pause or a crash, and then delete it.
func TestDeletedItemsStayDeleted(t *testing.T) {
	long.Test(t)
	c := New(t, Options{Name: "deleted", Nodes: 3, Args: []string{"--drills", "on"}})
	clients := make([]*client.Client, 20)
	for i := range clients {
		clients[i] = c.Client()
	}
	for fault := range *numDeleteFaults {
		keyOf := func(i int) client.Key { return client.NewKey(fmt.Sprint(fault, "-", i), "") }
		var running sync.WaitGroup
		hasBegun := make(chan struct{})
		errs := make([]error, len(clients))
		for i, db := range clients {
			running.Go(func() { errs[i] = updateAndDelete(t, db, keyOf(i), hasBegun) })
		}
		time.Sleep(100 * time.Millisecond) // the fault must meet requests in flight
		end := beginFault(c, fault%3, fault/3%3)
		close(hasBegun)
		running.Wait()
		end()
		c.WaitReady()
		if err := errors.Join(errs...); err != nil {
			t.Fatalf("fault %d: %v", fault, err)
		}
		for i, db := range clients {
			c.Within(WaitTimeout, "all owners answer", func() bool {
				got, err := db.Get(t.Context(), "default", keyOf(i), client.R(client.All), client.Strict())
				if err == nil && got.Found() {
					t.Errorf("fault %d: item %d has returned", fault, i)
				}
				return err == nil
			})
		}
	}
}

// updateAndDelete updates an item until the fault has begun, and then 140 more times.
func updateAndDelete(t *testing.T, db *client.Client, key client.Key, hasBegun <-chan struct{}) error {
	for n := 0; n < 140; {
		read, err := db.Get(t.Context(), "default", key)
		if err == nil {
			_, err = db.Put(t.Context(), "default", key, fmt.Append(nil, n), client.WithContext(read.Context))
		}
		if err != nil {
			return err
		}
		select {
		case <-hasBegun:
			n++
		default:
		}
	}
	_, err := db.Delete(t.Context(), "default", key)
	return err
}

func beginFault(c *Cluster, kind, node int) (end func()) {
	switch kind {
	case 0:
		c.Suspend(node)
		return func() { c.Resume(node) }
	case 1:
		c.Kill9(node)
		return func() { c.Restart(node) }
	}
	admin := c.ClientFor([]string{c.Node(node).Client})
	const length = 15 * time.Second
	c.Within(WaitTimeout, "the cluster tolerates a partition", func() bool {
		return admin.Disturb(c.t.Context(), c.Node(node).Name, client.Isolate, length) == nil
	})
	over := time.After(length)
	return func() { <-over }
}
