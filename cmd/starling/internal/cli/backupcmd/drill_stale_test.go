package backupcmd

import (
	"errors"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/testcluster"
)

func TestDrillDoesNotJudgeStaleItem(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		cluster := testcluster.New(t, testcluster.Options{})
		c, keys := cluster.Client(), []client.Key{client.NewKey("k", "")}
		if _, err := c.Set(t.Context(), "default", keys[0], []byte("v"), client.W(client.All)); err != nil {
			t.Fatal(err)
		}
		owners, _ := cluster.Owners("default", keys[0].Partition)
		for i, want := range []error{nil, client.ErrQuorum} {
			cluster.Stop(owners[i])
			time.Sleep(30 * time.Second)
			if got := getConfirmed(t.Context(), c, "default", keys)[0]; !errors.Is(got.Err, want) {
				t.Errorf("with %d owners down, got %+v, want the error %v", i+1, got, want)
			}
		}
	})
}
