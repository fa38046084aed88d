package sim

import (
	"testing"
	"time"

	"github.com/starling-db/starling/internal/testcluster/bubble"
	"github.com/starling-db/starling/test/history"
	"github.com/starling-db/starling/test/long"
)

// TestRestoreTimeMovesToFirstFullBackup asks for a time before the default bucket's first full backup, which
// an outage of the archive has delayed. The next exact time is not archived yet, and the cluster is idle.
func TestRestoreTimeMovesToFirstFullBackup(t *testing.T) {
	long.Test(t)
	bubble.Test(t, func(t *testing.T) {
		s := newScriptedCluster(t, 0, nil, func(*cluster) {})
		r := &run{
			plan: s.plan, c: s.c, trace: s.c.trace, result: new(Result), coverage: new(history.Coverage),
			in: newInjector(s.c, s.plan, s.c.trace, s.itemPlacement),
		}
		s.put("item")
		s.must(r.enableArchive())
		for _, m := range s.c.members {
			m.archiveConn.outage.Store(&linkOutage{from: time.Now()})
		}
		time.Sleep(20 * time.Second)
		r.restoreArchiveLinks()
		wanted := time.Now().Add(-10 * time.Second).Truncate(time.Second)
		at, ok := r.nextExactSecond([]string{"default"}, wanted)
		if !ok || !at.After(wanted) {
			t.Fatalf("got %v, %t; want a time after %v; violations: %v", at, ok, wanted, r.result.Violations)
		}
		// An idle node advances the archive only once a minute.
		time.Sleep(time.Minute)
		later := time.Now().Add(30 * time.Second).Truncate(time.Second)
		if at, ok := r.nextExactSecond([]string{"default"}, later); !ok || !at.Equal(later) {
			t.Errorf("got %v, %t; want %v; violations: %v", at, ok, later, r.result.Violations)
		}
	})
}

func TestCrashedNodeUploadsNothing(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := newScriptedCluster(t, 0, nil, func(*cluster) {})
		s.must((&run{plan: s.plan, c: s.c, trace: s.c.trace}).enableArchive())
		time.Sleep(5 * time.Second)
		s.put("item")
		before := len(s.c.archive.Names())
		for i := range s.c.members {
			s.c.crash(i, 0)
		}
		time.Sleep(10 * time.Second)
		if after := len(s.c.archive.Names()); after != before {
			t.Errorf("the archive grew from %d to %d objects", before, after)
		}
	})
}
