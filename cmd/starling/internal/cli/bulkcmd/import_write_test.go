package bulkcmd

import (
	"testing"

	"github.com/starling-db/starling/client"
)

func TestPutRejectedAtSiblingLimitFoundSiblings(t *testing.T) {
	if !foundSiblings(client.PutOutcome{Err: client.ErrTooManySiblings}) {
		t.Error("the put found no siblings")
	}
}

// An earlier attempt of an unproven row may have taken effect, so a new ID could write the row twice.
func TestUnprovenRowKeepsItsID(t *testing.T) {
	id := client.RequestID{15: 1}
	refusal := &client.Error{Reason: "REQUEST_TOO_OLD", RequestID: id}
	if got := idForRetry(id, refusal); !got.IsZero() {
		t.Errorf("a row whose ID is too old keeps %v", got)
	}
	refusal.Metadata = map[string]string{"unproven": "true"}
	if got := idForRetry(id, refusal); got != id {
		t.Errorf("an unproven row gets the ID %v, want %v", got, id)
	}
}
