package backup

import (
	"errors"
	"math"
	"testing"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/peerpb"
)

// A status that reports a finished full backup must name a time that the backup can restore, even
// if a log upload finishes while Describe runs.
func TestDescribeUsesOneRestorableTime(t *testing.T) {
	now := time.Date(2026, 5, 4, 12, 0, 0, 0, time.UTC)
	s := serviceWithoutArchive(t, &now)
	a, state, ctx := s.Archiver, s.Archiver.opts.Metadata, t.Context()
	self := metadata.NodeAttributes{ID: testNodeID(1), Name: "n1", FeatureLevel: metadata.CurrentFeatureLevel}
	if err := errors.Join(state.SetSelf(ctx, self), state.Bootstrap(ctx), state.SetArchiving(ctx, true)); err != nil {
		t.Fatal(err)
	}
	before, end := archive.BoundaryAfter(now.UnixMilli()-1000), archive.BoundaryAfter(now.UnixMilli())
	uploadLog := func(h causal.HLC) { a.ledger.lastHeader.ArchivedUntil, a.ledger.lastHeader.Frontier = h, h }
	uploadLog(before)
	a.advanceLastWrite(end)
	a.fullBackupReport.Store(&peerpb.FullBackupReport{
		RequiredHlc: uint64(fullBackupRequiredAt(state.Snapshot().Archiving)), Written: math.MaxUint32,
		EndHlc: uint64(end),
	})
	// Describe reads the clock just after the restorable time, so finish the upload at that point.
	a.opts.Clock = causal.NewClock(func() time.Time { uploadLog(end); return now }, time.Second, 0)

	for _, want := range []causal.HLC{before, end} {
		got := s.Monitor.Describe()
		if got.GetUntilMs() != want.Next().Millis() || got.GetFullBackup().GetDone() != (want == end) {
			t.Errorf("status is %v, want until_ms %d and done %t", got, want.Next().Millis(), want == end)
		}
	}
}
