package main

import (
	"strings"
	"testing"

	"github.com/starling-db/starling/client/clienttest"
)

func TestRun(t *testing.T) {
	var out strings.Builder
	err := run(t.Context(), clienttest.Start(t, clienttest.Options{}).Client(), &out)
	if want := "rejected eve\nfound ada\n"; err != nil || out.String() != want {
		t.Errorf("got %q, %v; want %q", &out, err, want)
	}
}
