package transfer

import (
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/starling-db/starling/storage"
)

// measureDisk reopens the new owner's store, which measures only a disk that has a size when it opens.
func (r *streamFixture) measureDisk() {
	r.t.Helper()
	if err := r.store.Close(); err != nil {
		r.t.Fatal(err)
	}
	r.setFreeReserves(10)
	r.store = openStore(r.t, r.fs, "/new")
}

// setFreeReserves makes the new owner's disk report a multiple of its reserve as free.
func (r *streamFixture) setFreeReserves(reserves float64) {
	const total, reserve = 1 << 30, 64 << 20
	r.fs.TestingSetDiskUsage(vfs.DiskUsage{TotalBytes: total, AvailBytes: uint64(reserves * reserve)})
	time.Sleep(2 * time.Second)
}

func TestStreamingPausesForSpace(t *testing.T) {
	runWithFixture(t, func(t *testing.T, r *streamFixture) {
		r.fillSources()
		r.measureDisk()
		r.setFreeReserves(1.4)
		p := r.newStreamer()
		done := make(chan error)
		go func() { done <- p.Stream(t.Context(), 6, []Task{r.streamTask}) }()

		time.Sleep(10 * time.Minute)
		progress := p.Progress()
		if progress.MissingSpaceBytes < 6<<20 || progress.Errors > 0 || len(storedItems(t, r.store)) > 0 {
			t.Errorf("streaming is not paused: %+v", progress)
		}
		if r.store.SpaceStats().Full {
			t.Error("the disk is full")
		}
		// The first attempt, and probes after one, three and seven minutes.
		if requests := len(r.requests); requests != 4 {
			t.Errorf("%d pages were requested in ten minutes, want 4", requests)
		}

		r.setFreeReserves(2)
		resumed := time.Now()
		if err := <-done; err != nil || time.Since(resumed) > 10*time.Second {
			t.Errorf("Stream returned %v after %v", err, time.Since(resumed))
		}
		r.requireItemsFrom(1, 2, 3)
	})
}

func TestOwnerThatStaysUsesReserve(t *testing.T) {
	for name, state := range map[string]ReplicaState{"before the commit": ReplicaComplete, "after it": ReplicaIncoming} {
		t.Run(name, func(t *testing.T) {
			runWithFixture(t, func(t *testing.T, r *streamFixture) {
				r.putOnSources("missed", 100, 1, 2, 3)
				if state == ReplicaIncoming {
					r.setWatermarks(r.store, 1, 0)
				}
				r.measureDisk()
				r.setFreeReserves(0.9)
				r.streamTask.SelfIsSource, r.streamTask.State = true, state
				r.streamToEnd()
				r.requireItemsFrom(1)
			})
		})
	}
	if class := writeClass(Task{SelfIsSource: true}, storage.Watermarks{}); class != storage.ClassDeferrable {
		t.Errorf("after the commit, a new owner writes with class %v", class)
	}
}
