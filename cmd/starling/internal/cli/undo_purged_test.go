package cli

import (
	"encoding/json"
	"testing"
	"time"

	"github.com/starling-db/starling/test/long"
)

// An undo recreates a value and its concurrent tombstone. If the item has been purged, there is no
// causal context to write them with, and the tombstone must still not delete the value.
func TestUndoOfPurgedItemWithTombstoneSibling(t *testing.T) {
	long.Test(t)
	withDrillCluster(t, func(t *testing.T, c cli) {
		var first struct{ Context string }
		if err := json.Unmarshal([]byte(c.mustRun(t, "set", "k", "old", "-b", "carts", "-o", "json")),
			&first); err != nil {
			t.Fatal(err)
		}
		c.mustRun(t, "put", "k", "kept", "-b", "carts", "--context", first.Context)
		c.mustRun(t, "delete", "k", "-b", "carts", "--context", first.Context)
		time.Sleep(20 * time.Second) // fake time
		c.mustRun(t, "delete", "k", "-b", "carts")
		time.Sleep(35 * time.Minute)
		c.mustRun(t, "undo", "carts", "--from", "35m10s", "--to", "34m", "--apply")
		if got := c.run(t, "get", "k", "-b", "carts", "-o", "raw"); got.code != 0 {
			t.Errorf("the value was not restored: %+v", got)
		}
	})
}
