package storage

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/starling-db/starling/internal/testcluster/memdisk"
)

func TestFlushBeforeCloseSparesTheReplay(t *testing.T) {
	const items, valueBytes = 20, 5000
	for _, flush := range []bool{false, true} {
		fs := vfs.NewMem()
		s := openTestStore(t, fs)
		for i := range items {
			s.put(t, testLeafKey(i), s.newWrite(incompressible(valueBytes)))
		}
		if flush {
			s.FlushBeforeClose(t.Context())
		}
		mustClose(t, s)
		s = openTestStore(t, fs)
		if replayed := s.Metrics().BytesFlushed; (replayed < items*valueBytes/2) != flush {
			t.Errorf("flush %v: Open replayed %d bytes", flush, replayed)
		}
		if got := s.recountedLeaves(t)[testLeaf].Items; got != items {
			t.Errorf("flush %v: got %d items, want %d", flush, got, items)
		}
	}
}

func TestFlushBeforeCloseOnBadDisk(t *testing.T) {
	const items = 20
	for _, problem := range []string{"just filled", "slow", "failing"} {
		t.Run(problem, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				disk := memdisk.New(1 << 30)
				faults := &faultInjector{shouldFail: func(op errorfs.Op) bool {
					createsTable := op.Kind == errorfs.OpCreate && strings.HasSuffix(op.Path, ".sst")
					if createsTable && problem == "slow" {
						time.Sleep(time.Second)
					}
					return createsTable && problem == "failing"
				}}
				fs := errorfs.Wrap(disk.Mount(vfs.NewMem()), faults)
				s := openTestStore(t, fs)
				for i := range items {
					s.put(t, testLeafKey(i), s.newWrite(incompressible(5000)))
				}
				timeout := time.Minute
				switch problem {
				case "just filled":
					disk.LeaveFree(0)
				case "slow":
					timeout = time.Second / 2
				}
				ctx, cancel := context.WithTimeout(t.Context(), timeout)
				defer cancel()
				faults.enabled.Store(true)
				s.FlushBeforeClose(ctx)
				if s.engine.space.ballast.missing() {
					t.Error("the flush used the ballast, which the next start needs")
				}
				if err := s.Close(); (err != nil) != (problem == "failing") {
					t.Errorf("Close returned %v", err)
				}
				if ctx.Err() != nil {
					t.Error("Close outlasted the deadline")
				}
				faults.enabled.Store(false)
				if got := openTestStore(t, fs).recountedLeaves(t)[testLeaf].Items; got != items {
					t.Errorf("got %d items, want %d", got, items)
				}
			})
		})
	}
}
