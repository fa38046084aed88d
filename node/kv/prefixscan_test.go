package kv

import (
	"fmt"
	"strings"
	"testing"

	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/rpcerr"
	"github.com/starling-db/starling/storage"
)

func TestPrefixScanErrorsOmitOtherItems(t *testing.T) {
	s := &scan{bucket: &metadata.Bucket{Name: "carts"}}
	cause := fmt.Errorf("record PLANTED: %w", &storage.TooLargeError{Bytes: 123456})
	got, want := rpcerr.From(s.redact(cause)), rpcerr.From(cause)
	if got.Code != want.Code || got.Reason != want.Reason || len(got.Metadata) > 0 ||
		strings.Contains(got.Message, "PLANTED") {
		t.Errorf("got %#v, want only the code and reason of %#v", got, want)
	}
}
