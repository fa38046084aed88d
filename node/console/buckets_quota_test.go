package console

import (
	"slices"
	"testing"

	"github.com/starling-db/starling/client"
)

func TestBucketRowShowsWhatCountsTowardQuota(t *testing.T) {
	row := newBucketRow(client.Bucket{
		Counted: true, Bytes: 1024, IndexBytes: 1024, StreamBytes: 2048,
		Quota: client.QuotaUse{UsedBytes: 4096, MaxBytes: 8192, Pattern: "a*", Total: true},
	})
	want := []string{"indexes: 1.0 KiB", "streams: 2.0 KiB", "quota: 50% of 8.0 KiB (total for a*)"}
	if !slices.Equal(row.SizeNotes, want) {
		t.Errorf("got %q, want %q", row.SizeNotes, want)
	}
}
