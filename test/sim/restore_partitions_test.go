package sim

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/testcluster/bubble"
	"github.com/starling-db/starling/test/history"
	"github.com/starling-db/starling/test/long"
)

// outage describes what happens to a node while it is cut off from its peers.
type outage struct {
	losesArchive                bool
	crashesBefore, crashesAfter bool // relative to the bad writes
	restartsAlone               bool
	writesLast                  bool // just before the crash, after a long time without writes
}

// TestUndoAfterPartition checks that the return of a node leaves every exact second exact, and that an undo
// then reverts the writes of a window inside the partition.
func TestUndoAfterPartition(t *testing.T) {
	for _, c := range []struct {
		name string
		outage
	}{
		{"CutOff", outage{}},
		{"NoArchive", outage{losesArchive: true}},
		{"Down", outage{crashesBefore: true}},
		{"Crashed", outage{losesArchive: true, crashesAfter: true}},
		{"CrashedAfterWrite", outage{losesArchive: true, crashesAfter: true, writesLast: true}},
		{"RestartedAlone", outage{losesArchive: true, crashesBefore: true, restartsAlone: true}},
	} {
		t.Run(c.name, func(t *testing.T) {
			if c.name != "Down" {
				long.Test(t)
			}
			bubble.Test(t, c.undoAfterward)
		})
	}
}

func (o outage) undoAfterward(t *testing.T) {
	const victim, numItems = 3, 12
	s, r := newArchivedCluster(t, 0)
	db := client.Through(s.c.members[0].conn)
	var keys []history.Key
	for i := range numItems {
		keys = append(keys, history.Key{Partition: fmt.Sprint(i)})
	}
	write := func(sortKey, value string, seconds int) {
		for range seconds {
			for _, k := range keys {
				_, err := db.Set(t.Context(), "default", client.NewKey(k.Partition, sortKey), []byte(value))
				s.must(err)
			}
			time.Sleep(time.Second)
		}
	}
	write("", "old", 3)
	for _, k := range keys { // the victim receives these after its last upload
		s.put("last-" + k.Partition)
	}
	start := time.Now()
	heal := r.in.startFault(t.Context(), Fault{Kind: Isolate, Nodes: []int{victim}})
	if o.losesArchive {
		s.c.members[victim].archiveConn.outage.Store(&linkOutage{from: start})
	}
	if o.crashesBefore {
		s.c.crash(victim, 0)
	}
	time.Sleep(15 * time.Second)
	write("", "good", 2)
	window := client.UndoRequest{Bucket: "default", From: time.Now().Truncate(time.Second), Apply: true}
	write("", "bad", 2)
	window.To = time.Now().Truncate(time.Second)
	if o.writesLast {
		time.Sleep(time.Until(window.To.Add(1500 * time.Millisecond)))
		for _, k := range keys {
			ctx, cancel := context.WithTimeout(t.Context(), 20*time.Millisecond)
			_, _ = client.Through(s.c.members[victim].conn).Put(ctx, "default", client.NewKey(k.Partition, "last"), nil, client.W(client.One))
			cancel()
		}
	}
	if o.crashesAfter {
		s.c.crash(victim, 0)
	}
	if o.restartsAlone {
		s.must(s.c.start(victim))
	}
	write("other", "x", 25)
	r.in.recordPartition(start)
	namesBefore := s.c.archive.Names()
	heal()
	r.restoreArchiveLinks()
	r.in.tryStart(victim)
	write("other", "y", 20)

	r.checkExactTimes()
	if len(r.result.Violations) > 0 {
		t.Error(r.result.Violations[0])
	}
	if n := r.coverage.Judged[exactnessChecker]; n < 35 {
		t.Errorf("only %d seconds were exact during the partition", n)
	}
	for _, path := range s.c.archive.Names() {
		_, name, _ := strings.Cut(path, "/")
		n, ok := archive.ParseName(name)
		isPeerLog := ok && n.Kind == archive.KindLog && n.NumEarlierMerged == 0 && n.Node != s.c.members[victim].id
		if isPeerLog && !slices.Contains(namesBefore, path) && n.From.Time().Before(window.From) {
			t.Errorf("%s archives the partition again", name)
		}
	}
	s.must(r.runUndo(window))
	items, err := r.readItems("default", keys)
	s.must(err)
	for _, k := range keys {
		if got := liveValues(items[k]); !slices.Equal(got, []string{"good"}) {
			t.Errorf("after the undo, %v has the values %q", k, got)
		}
	}
}
