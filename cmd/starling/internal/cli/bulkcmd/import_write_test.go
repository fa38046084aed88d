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
