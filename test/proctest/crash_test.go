//go:build unix

package proctest

import (
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/test/long"
)

// TestSyncedWritesSurviveKillAll kills all nodes at once under load. Every write that was
// acknowledged as synced must survive the restart.
func TestSyncedWritesSurviveKillAll(t *testing.T) {
	long.Test(t)
	c := New(t, Options{})
	get := []client.CallOption{client.Consistency(client.Quorum), client.Timeout(2 * time.Second)}
	put := append([]client.CallOption{client.WithDurability(client.DurabilitySync)}, get...)
	l := startLoad(c, loadOptions{putOpts: put, getOpts: get})
	c.Within(WaitTimeout, "some writes are acknowledged", func() bool { return l.acked.Load() >= 500 })
	killed := time.Now()
	c.Kill9(c.AllIndexes()...)
	records := l.finish()
	t.Logf("until the kill: %s", summary(startedBetween(records, time.Time{}, killed)))

	c.Restart(c.AllIndexes()...)
	c.WaitReady()
	// Wait for hinted handoff: until then, a quorum read may miss writes that a fallback holds.
	awaitNoHints(c, c.Client(), time.Now())
	t.Logf("ready %v after the kill", time.Since(killed))
	checkHistory(t, buildHistory(t, c.Client(), records, client.R(client.Quorum)))
}
