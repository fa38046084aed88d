package gc

import (
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/starling-db/starling/antientropy"
	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/storage"
)

func TestEvaluate(t *testing.T) {
	now := time.UnixMilli(1e12)
	ago := func(d time.Duration) causal.HLC { return causal.NewHLC(now.Add(-d).UnixMilli(), 0) }
	hints := map[antientropy.WaitCause]string{antientropy.WaitHints: "n2 holds hints"}
	for _, test := range []struct {
		backlog   storage.PurgeBacklog
		archived  causal.HLC
		obstacles map[antientropy.WaitCause]string
		want      string // the oldest garbage, whether it is overdue, and the causes
	}{
		{want: "0s false []"},
		{backlog: storage.PurgeBacklog{OldestDue: ago(-time.Hour)}, want: "0s false []"},
		{backlog: storage.PurgeBacklog{OldestDue: ago(time.Second)}, archived: ago(time.Minute), want: "1s false [time]"},
		{backlog: storage.PurgeBacklog{OldestDue: ago(time.Hour)}, archived: ago(2 * time.Hour), want: "1h0m0s false [backup]"},
		{backlog: storage.PurgeBacklog{OldestDue: ago(2 * time.Hour)}, archived: storage.NoArchive, want: "2h0m0s true [time]"},
		{backlog: storage.PurgeBacklog{OldestDue: ago(time.Second)}, obstacles: hints, want: "1s false [hints]"},
		{backlog: storage.PurgeBacklog{Migrating: true}, obstacles: hints, want: "0s false [hints migration]"},
	} {
		s := Evaluate(StatusInputs{
			Now: now, Backlog: test.backlog, ArchivedUpTo: test.archived, RoundObstacles: test.obstacles,
			RoundInterval: 10 * time.Minute, Tolerance: 30 * time.Minute,
		})
		if got := fmt.Sprint(s.Oldest, s.Overdue, slices.Sorted(maps.Keys(s.Waits))); got != test.want {
			t.Errorf("got %s, want %s", got, test.want)
		}
	}
}
