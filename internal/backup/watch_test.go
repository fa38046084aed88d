package backup

import (
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/rpcerr"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// resolveWatchStart returns a segment boundary from which the log has every change, or an error
// that explains why the feed cannot start at the requested time.
func TestResolveWatchStart(t *testing.T) {
	day := time.Date(2026, 5, 4, 12, 0, 0, 0, time.UTC)
	enabledAt := func(begun time.Time) metadata.ArchivingState {
		return metadata.ArchivingState{Enabled: true, LogStart: causal.NewHLC(begun.UnixMilli(), 7)}
	}
	now := day.Add(3500 * time.Millisecond)
	for what, c := range map[string]struct {
		archiving   metadata.ArchivingState
		from        time.Time
		lookback    time.Duration
		want        time.Time // zero if the feed cannot start yet
		reason      pb.Reason
		wantMessage string
	}{
		"now": {archiving: enabledAt(day.Add(-time.Hour)), want: day.Add(3 * time.Second)},
		"before a scan": {
			archiving: enabledAt(day.Add(-time.Hour)), lookback: time.Minute, want: day.Add(-57 * time.Second),
		},
		"before a scan, but soon": {
			archiving: enabledAt(day.Add(500 * time.Millisecond)), lookback: time.Minute, want: day.Add(time.Second),
		},
		"the archive began this second": {archiving: enabledAt(day.Add(3200 * time.Millisecond))},
		"a time": {
			archiving: enabledAt(day.Add(-time.Hour)), from: day.Add(-time.Minute), want: day.Add(-time.Minute),
		},
		"within a second": {
			archiving: enabledAt(day.Add(-time.Hour)),
			from:      day.Add(2700 * time.Millisecond), want: day.Add(2 * time.Second),
		},
		"by a clock that is ahead": {
			archiving: enabledAt(day.Add(-time.Hour)),
			from:      now.Add(400 * time.Millisecond), want: day.Add(3 * time.Second),
		},
		"in the future": {archiving: enabledAt(day.Add(-time.Hour)), from: day.Add(time.Minute),
			reason:      pb.Reason_REASON_INVALID_ARGUMENT,
			wantMessage: "cannot start the change feed at 2026-05-04T12:01:00Z, which is in the future (cluster time: 2026-05-04T12:00:03Z)"},
		"before the archive": {archiving: enabledAt(day.Add(-time.Hour).Add(time.Millisecond)),
			from: day.Add(-time.Hour), reason: pb.Reason_REASON_WATCH_TOO_OLD,
			wantMessage: "the oldest retained changes were made at 2026-05-04T11:00:01Z"},
		"a day ago": {
			archiving: enabledAt(day.AddDate(0, 0, -9)), from: now.Add(-24 * time.Hour),
			reason: pb.Reason_REASON_WATCH_TOO_OLD, wantMessage: "2026-05-03T12:00:04Z",
		},
		"nearly a day ago": {
			archiving: enabledAt(day.AddDate(0, 0, -9)), from: day.Add(4*time.Second - 24*time.Hour),
			want: day.Add(4*time.Second - 24*time.Hour),
		},
		"without an archive": {from: day, reason: pb.Reason_REASON_ARCHIVE, wantMessage: "starling backup enable"},
	} {
		since, err := resolveWatchStart(c.archiving, c.from, causal.NewHLC(now.UnixMilli(), 3),
			500*time.Millisecond, c.lookback)
		if c.reason != 0 {
			if f := rpcerr.From(err); err == nil || f.Reason != c.reason ||
				!strings.Contains(f.Message, c.wantMessage) {
				t.Errorf("%s: %v", what, err)
			}
			continue
		}
		want := causal.HLC(0)
		if !c.want.IsZero() {
			want = archive.BoundaryBefore(c.want)
		}
		if err != nil || since != want {
			t.Errorf("%s: starts after %v, %v; want %v", what, since, err, want)
		}
	}
}
