package sim

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/testcluster/bubble"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/history"
)

// newArchivedCluster starts a scripted cluster, and waits for its first full backup.
func newArchivedCluster(t *testing.T, spare int) (*scriptedCluster, *run) {
	s := newScriptedCluster(t, spare, nil, func(*cluster) {})
	return s, s.enableBackups()
}

// enableBackups waits for the first full backup, and returns a run whose checkers can examine the cluster.
func (r *scriptedCluster) enableBackups() *run {
	out := &run{
		plan: r.plan, c: r.c, trace: r.c.trace, result: new(Result), coverage: new(history.Coverage),
		in: newInjector(r.c, r.plan, r.c.trace, r.itemPlacement),
	}
	r.must(out.enableArchive())
	time.Sleep(20 * time.Second)
	return out
}

// wantExact checks the seconds strictly between two times.
func (r *scriptedCluster) wantExact(from, until time.Time) {
	seconds := partitionSpan{from: from, until: until}.seconds()
	exact, err := exactSeconds(r.c.archive, seconds)
	r.must(err)
	for _, at := range seconds {
		if !slices.ContainsFunc(exact, at.Equal) {
			r.Errorf("the time %v before %v is inexact", until.Sub(at), until)
		}
	}
}

// A node alone holds a write, overwrites it in the next second, and crashes before it spools either.
func TestCrashHidesNoWriteSilently(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s, r := newArchivedCluster(t, 0)
		victim, key := s.owners(s.key("k"))[0], client.NewKey("k", "")
		db := client.Through(s.c.members[victim].conn)
		at := time.Now().Truncate(time.Second).Add(5 * time.Second)
		time.Sleep(time.Until(at) - 200*time.Millisecond)
		heal := r.in.startFault(t.Context(), Fault{Kind: Isolate, Nodes: []int{victim}})
		written, err := db.Put(t.Context(), "default", key, []byte("first"), client.W(client.One))
		s.must(err)
		time.Sleep(time.Until(at))
		_, err = db.Put(t.Context(), "default", key, []byte("second"), client.W(client.One), client.WithContext(written.Context))
		s.must(err)
		// A crash first resets the node's connections, which makes it spool its segments if the disk is still there.
		image := s.c.members[victim].disk.snapshot(0)
		s.c.crash(victim, 0)
		s.c.members[victim].disk.replace(image)
		time.Sleep(20 * time.Second)
		heal()
		s.must(s.c.start(victim))
		time.Sleep(20 * time.Second)

		switch past, err := db.GetAt(t.Context(), "default", key, at); {
		case err == nil && past.Found():
			t.Fatal("the node spooled the first write before it crashed")
		case err == nil:
			t.Error("an acknowledged write is missing at an exact time")
		case !strings.Contains(err.Error(), "no exact state"):
			t.Fatal(err)
		}
		s.wantExact(at.Add(-10*time.Second), at)
		s.wantExact(at, at.Add(15*time.Second))
	})
}

// A node joins in the second in which it starts its log.
func TestJoinKeepsEarlierTimesExact(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s, r := newArchivedCluster(t, 1)
		start := time.Now().Truncate(time.Second).Add(time.Second)
		time.Sleep(time.Until(start))
		r.in.activate(joiner)
		time.Sleep(500 * time.Millisecond)
		admin, join := s.c.admin(0), &pb.RingChange{Kind: pb.RingChange_KIND_ADD, Node: nodeName(joiner)}
		_, err := admin.StageChanges(t.Context(), &pb.StageChangesRequest{Changes: []*pb.RingChange{join}})
		s.must(err)
		time.Sleep(500 * time.Millisecond)
		_, err = admin.PlanChanges(t.Context(), &pb.PlanChangesRequest{})
		s.must(err)
		joined := time.Now()
		_, err = admin.ApplyChanges(t.Context(), &pb.ApplyChangesRequest{})
		s.must(err)
		for i := range 60 {
			s.put(fmt.Sprint(i))
			time.Sleep(50 * time.Millisecond)
		}
		time.Sleep(10 * time.Second)
		s.wantExact(joined.Add(-10*time.Second), joined)
	})
}

// A node returns after a crash, stores a write, and crashes again within the same second.
func TestSecondCrashKeepsDowntimeExact(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s, _ := newArchivedCluster(t, 0)
		victim, crashed := s.owners(s.key("k"))[0], time.Now()
		s.put("k")
		s.c.crash(victim, 0)
		returned := crashed.Truncate(time.Second).Add(20 * time.Second)
		time.Sleep(time.Until(returned) + 10*time.Millisecond)
		s.must(s.c.start(victim))
		for db := client.Through(s.c.members[victim].conn); ; time.Sleep(10 * time.Millisecond) {
			_, err := db.Put(t.Context(), "default", client.NewKey("k", ""), nil)
			if time.Since(returned) >= time.Second {
				t.Fatalf("the node took no write before its first tick: %v", err)
			}
			if err == nil {
				break
			}
		}
		s.c.crash(victim, 0)
		time.Sleep(5 * time.Second)
		s.must(s.c.start(victim))
		time.Sleep(20 * time.Second)
		s.wantExact(crashed, returned)
	})
}
