package telemetry

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

// TestHistory lets an hour and a half go by, with a known load.
func TestHistory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := NewMetrics("test")
		m.RecordRequest("get", "quorum", "ok", time.Second) // before the history
		h := NewHistory(m, fixedDisk(4711))
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan struct{})
		go func() { h.Run(ctx, time.Now); close(done) }()
		synctest.Wait()
		for range 540 {
			for i := range 100 {
				result, took := "ok", 1500*time.Microsecond
				if i < 10 {
					result, took = "OVERLOADED", 150*time.Millisecond
				}
				m.RecordRequest("put", "quorum", result, took)
			}
			time.Sleep(historyInterval)
			synctest.Wait()
		}
		all := h.Samples()
		last := all[len(all)-1]
		if len(all) != historyLength || last.End != time.Now() ||
			last.End.Sub(all[0].End) != (historyLength-1)*historyInterval {
			t.Errorf("%d moments until %v", len(all), last.End)
		}
		if last.Requests != 10 || last.Failed != 1 || last.DiskBytes != 4711 || last.Typical < time.Millisecond || last.Typical > 2*time.Millisecond ||
			last.Slow < 100*time.Millisecond || last.Slow > 200*time.Millisecond {
			t.Errorf("%+v", last)
		}
		time.Sleep(historyInterval)
		synctest.Wait()
		if idle := h.Samples()[historyLength-1]; idle.Requests != 0 || idle.Slow != 0 {
			t.Errorf("without requests: %+v", idle)
		}
		cancel()
		<-done
	})
}

type fixedDisk uint64

func (d fixedDisk) DiskBytes() uint64 { return uint64(d) }
