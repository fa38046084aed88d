package cli

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/node"
	"github.com/starling-db/starling/test/memcluster"
)

// startWithoutRoomToShrink starts four nodes, of which the first has no room for the data of the last.
func startWithoutRoomToShrink(t *testing.T, datacenters string) cli {
	first := &smallDisk{FS: vfs.NewMem(), capacity: 1 << 30}
	numNodes := 0
	c := cli{cluster: memcluster.StartWithOptions(t, func(o *node.Options) {
		o.Config.Name, o.Config.Partitions, o.Config.DiskReserve = fmt.Sprint("s-", numNodes), 16, smallDiskReserve
		o.FS = &smallDisk{FS: vfs.NewMem(), capacity: 1 << 30}
		if numNodes == 0 {
			o.FS = first
		}
		numNodes++
	}, regionZones(datacenters)...)}
	random, value := rand.NewChaCha8([32]byte{}), make([]byte, 20_000)
	for i := range 40 {
		_, _ = random.Read(value) // Read never fails
		cli{cluster: c.cluster, stdin: string(value)}.mustRun(t, "put", fmt.Sprint(i), "-", "-w", "all")
	}
	first.setFree(backgroundFloor - 1<<20)
	time.Sleep(2 * time.Second)
	return c
}

func TestScaleDownThatDoesNotFit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startWithoutRoomToShrink(t, "eu eu eu eu")
		c.wantLine(t, "cluster scale s=3", cmdenv.ExitPrecondition, "node s-0 needs", "available", "--force")
		if out := c.mustRun(t, "cluster", "status"); strings.Contains(out, "staged") {
			t.Errorf("the refused command left changes staged:\n%s", out)
		}
		c.mustRunLines(t, "cluster leave s-3")
		c.wantLine(t, "cluster plan", cmdenv.ExitOK, "FREE AFTER", "MiB short", "yes", "must be forced")
		c.wantLine(t, "cluster plan -o json", cmdenv.ExitOK, `"free_after_bytes"`, `"missing_bytes"`)
		c.wantLine(t, "cluster apply", cmdenv.ExitPrecondition, "node s-0 needs")
		c.mustRunLines(t, "cluster apply --force --detach")
		time.Sleep(5 * time.Second)
		c.wantLine(t, "cluster status", cmdenv.ExitOK, "waits for 1.", "more disk space on s-0")
		if r := c.run(t, "doctor"); !strings.Contains(r.out, "MiB more disk space to finish streaming") {
			t.Errorf("doctor does not report the wait: %+v", r)
		}
		c.mustRunLines(t, "cluster abort")

		done := make(chan runResult)
		go func() { done <- c.run(t, "cluster", "scale", "s=3", "--force") }()
		time.Sleep(5 * time.Second)
		c.mustRunLines(t, "cluster abort")
		if r := <-done; !strings.Contains(r.stderr, "was aborted") {
			t.Errorf("the forced command: %+v", r)
		}
	})
}

func TestEvacuationThatDoesNotFit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startWithoutRoomToShrink(t, "eu eu eu us")
		c.stopNodes(4)
		c.wantLine(t, "cluster evacuate us --apply --accept-loss", cmdenv.ExitPrecondition, "node s-0 needs")
		c.mustRunLines(t, "cluster evacuate us --apply --accept-loss --force", "set k v -w all")
		c.wantLine(t, "cluster status", cmdenv.ExitOK, "of disk space")
	})
}
