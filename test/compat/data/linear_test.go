package data

import (
	"errors"
	"testing"

	"github.com/starling-db/starling/client"
)

const (
	linearBucket = "linear"
	// goldenFenceToken is the fencing token of the item "fenced".
	goldenFenceToken = 1000
	// goldenCounterValue is the value of the item "number".
	goldenCounterValue = 42
)

// checkLinearizableItems verifies that conditional writes, fencing tokens and increments work on the items
// that testdata/writer wrote.
func checkLinearizableItems(t *testing.T, cl *client.Client, bucket string) {
	t.Helper()
	for _, c := range []struct {
		key       string
		condition client.CallOption
		want      error
	}{
		{"plain", client.IfAbsent(), client.ErrPrecondition},
		{"deleted", client.IfAbsent(), nil},
		{"fenced", client.WithFence(goldenFenceToken - 1), client.ErrStaleToken},
		{"fenced", client.WithFence(goldenFenceToken), nil},
	} {
		if _, err := cl.Put(t.Context(), bucket, client.NewKey(c.key, ""), nil, c.condition); !errors.Is(err, c.want) {
			t.Errorf("conditional put of %s/%s: %v, want %v", bucket, c.key, err, c.want)
		}
	}
	if sum, err := cl.Add(t.Context(), bucket, client.NewKey("number", ""), 1); err != nil ||
		sum.Number != goldenCounterValue+1 {
		t.Errorf("add 1 to %d in %s: %+v, %v", goldenCounterValue, bucket, sum, err)
	}
}
