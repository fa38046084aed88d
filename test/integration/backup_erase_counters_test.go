package integration

import (
	"encoding/binary"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/testcluster"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// erasedTotal is long enough not to occur in an archive by chance.
const erasedTotal = 7777777777777

// awaitingPurge is what a task shows while it waits for the purge.
const awaitingPurge = "the purge of the deleted counters"

func (c *erasureCluster) add(partition string, amount int64) {
	c.t.Helper()
	_, err := c.db.Counter("people", client.NewKey(partition, "")).Add(c.t.Context(), amount)
	must(c.t, err)
}

// isTotalInNextBackup takes a full backup, and reports whether it has erasedTotal as a writer's total.
func (c *erasureCluster) isTotalInNextBackup() bool {
	c.t.Helper()
	_, folder := openMaintenance(c.t, c.archive)
	c.mark()
	before := c.archive.Names()
	_, err := c.db.StartFullBackup(c.t.Context())
	must(c.t, err)
	time.Sleep(30 * time.Second)
	return slices.ContainsFunc(c.objectsWith(folder, string(binary.AppendVarint(nil, erasedTotal))), func(name string) bool {
		return !strings.HasPrefix(name, "log/") && !slices.Contains(before, folder+"/"+name)
	})
}

// TestErasedCounterKeepsNoTotals increments a counter right after its erasure, which would copy any canceled totals.
func TestErasedCounterKeepsNoTotals(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newErasureCluster(t, 1, client.ConflictCounter)
		c.add(erasedUser, erasedTotal)
		if !c.isTotalInNextBackup() {
			t.Fatal("the search does not find the total before the erasure")
		}
		c.finish(c.startErasure("people"))
		c.add(erasedUser, 2)
		// This restore replays the erasure's delete, because the only full backup precedes it.
		c.mark()
		c.restoreAndWait(0, &pb.RestoreBucketRequest{Bucket: "people", AtMs: c.times[1].UnixMilli(), To: "copy"})
		for _, bucket := range []string{"people", "copy"} {
			c.wantContents(0, bucket, map[string][]string{erasedUser: {"2"}})
		}
		if c.isTotalInNextBackup() {
			t.Error("the total is in a full backup after the erasure")
		}
	})
}

// TestErasureFailsIfACounterKeepsItsTotals increments a deleted counter through a writer that has the old total.
func TestErasureFailsIfACounterKeepsItsTotals(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newErasureCluster(t, 1, client.ConflictCounter)
		c.add(erasedUser, erasedTotal)
		e := c.startErasure("people")
		c.awaitAwaiting(e, awaitingPurge)
		c.add(erasedUser, 2)
		c.wantDerivedValueFailure(e)
		c.mark()
		c.restoreAndWait(0, &pb.RestoreBucketRequest{Bucket: "people", AtMs: c.times[0].UnixMilli(), To: "copy"})
		for _, bucket := range []string{"people", "copy"} {
			c.wantContents(0, bucket, map[string][]string{erasedUser: {"2"}})
		}
	})
}

// TestErasureAwaitsThePurgeOnEveryOwner erases a prefix whose only counter was deleted earlier. A counter that is created
// during the wait has no erased totals, and is kept.
func TestErasureAwaitsThePurgeOnEveryOwner(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newErasureCluster(t, 3, client.ConflictCounter)
		c.set("people", erasedUser, "", secretMark) // unlike an increment, a set has no long-lived writer
		c.check(c.db.Delete(t.Context(), "people", client.NewKey(erasedUser, "")))
		e, err := c.tryErase("people", client.ErasureRequest{Prefix: []byte(erasedUser)})
		must(t, err)
		c.awaitAwaiting(e, awaitingPurge)
		c.nextSecond() // within the maximum clock offset, the set could pass for an earlier one
		c.set("people", keptUser, "", keptMark)
		c.Stop(2)
		time.Sleep(2 * time.Minute)
		if task, err := c.db.Task(t.Context(), e.Task.ID); err != nil || !slices.Contains(task.Awaiting, "n3") {
			t.Errorf("an erasure with an owner down: %+v, %v", task, err)
		}
		c.startAndWaitReady(2)
		c.finish(e)
		c.wantContents(0, "people", map[string][]string{keptUser: {keptMark}})
		for i := range 3 {
			if state := c.replicaState(i, "people", key(erasedUser, "")); len(state.Versions) > 0 {
				t.Errorf("%s still has %+v", c.Name(i), state)
			}
		}
	})
}
