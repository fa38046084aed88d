package client_test

import (
	"errors"
	"testing"
	"testing/synctest"

	"github.com/starling-db/starling/client"
)

func TestBatchSet(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := startCluster(t, 3)
		c := openClient(t, cluster)
		var items []client.PutItem
		for _, sort := range []string{"new", "siblings", "context", "bad context"} {
			items = append(items, client.PutItem{Key: client.NewKey("p", sort), Value: []byte("set")})
		}
		mustPut(t, c, items[1].Key, "a")
		mustPut(t, c, items[1].Key, "b")
		items[2].Context = mustPut(t, c, items[2].Key, "seen").Context
		mustPut(t, c, items[2].Key, "unseen")
		items[3].Context = items[2].Context

		outcomes := c.BatchSet(t.Context(), bucket, items)
		for i, want := range []int{1, 1, 2} {
			got := mustGet(t, c, items[i].Key).Versions
			if outcomes[i].Err != nil || len(got) != want || string(got[want-1].Value) != "set" {
				t.Errorf("%v: got %v and error %v, want %d versions", items[i].Key, got, outcomes[i].Err, want)
			}
		}
		if err := outcomes[3].Err; !errors.Is(err, client.ErrInvalidContext) {
			t.Errorf("got %v for the context of another item, want an invalid context", err)
		}
		if !items[0].Context.IsZero() {
			t.Error("BatchSet modified the caller's items")
		}
		if got := c.Stats().Calls["batch set"].Outcomes; got["failed"] != 1 {
			t.Errorf("got outcomes %v, want one failed call", got)
		}

		linear := client.Bucket{Name: "linear", Conflict: client.ConflictLinearizable}
		if _, _, err := c.CreateBucket(t.Context(), linear); err != nil {
			t.Fatal(err)
		}
		for i, opts := range [][]client.CallOption{{client.IfAbsent()}, nil, {client.IfAbsent()}} {
			if err := c.BatchSet(t.Context(), linear.Name, items[:1], opts...)[0].Err; (err != nil) != (i == 2) {
				t.Errorf("linearizable write %d: got error %v", i, err)
			}
		}
	})
}
