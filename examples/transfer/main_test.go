package main

import (
	"errors"
	"strings"
	"testing"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/client/clienttest"
	"github.com/starling-db/starling/test/long"
)

func TestTransfer(t *testing.T) {
	long.Test(t)
	addr := clienttest.Start(t, clienttest.Options{}).Addrs()[0]
	for _, step := range []struct {
		id     string
		amount int64
		out    string
		err    error
	}{
		{"first", 30, "ann: 70\nbob: 130\n", nil},
		{"first", 30, "ann: 70\nbob: 130\n", nil},
		{"first", 31, "", client.ErrIdempotencyMismatch},
		{"second", 71, "", errInsufficientFunds},
		{"second", 70, "ann: 0\nbob: 200\n", nil},
	} {
		var out strings.Builder
		err := run(t.Context(), &out, addr, step.id, step.amount)
		if !errors.Is(err, step.err) || out.String() != step.out {
			t.Fatalf("got %q and error %v, want %+v", out.String(), err, step)
		}
	}
}
