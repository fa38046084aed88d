package metadata

import (
	"errors"
	"testing"

	"github.com/starling-db/starling/internal/peerpb"
)

func TestRequestFullBackup(t *testing.T) {
	c := bootstrapCluster(t, 3)
	if _, err := c.node(0).RequestFullBackup(t.Context()); !errors.Is(err, ErrNotArchiving) {
		t.Fatalf("while backups are disabled: %v", err)
	}
	if err := c.node(0).SetArchiving(t.Context(), true); err != nil {
		t.Fatal(err)
	}
	want := c.node(0).Snapshot().Archiving
	var err error
	if want.FullBackupRequestedAt, err = c.node(0).RequestFullBackup(t.Context()); err != nil {
		t.Fatal(err)
	}
	c.converge(t)
	if got := c.node(2).Snapshot().Archiving; got != want || got.FullBackupRequestedAt <= got.LogStart {
		t.Errorf("another member has %+v, want %+v", got, want)
	}
}

func TestMergeKeepsLaterFullBackupRequest(t *testing.T) {
	// The entries are in increasing order of precedence. In little-endian encoding, 0xff sorts
	// after 0x100, so a merge that compared the encoded bytes would fail.
	ascending := []*peerpb.Archiving{
		{On: true, ChangedHlc: 1, FullBackupHlc: 0xff},
		{On: true, ChangedHlc: 1, FullBackupHlc: 0x100},
		{ChangedHlc: 2},
	}
	for i, later := range ascending[1:] {
		if earlier := ascending[i]; mergeArchiving(earlier, later) != later || mergeArchiving(later, earlier) != later {
			t.Errorf("%v wins over %v", earlier, later)
		}
	}
}
