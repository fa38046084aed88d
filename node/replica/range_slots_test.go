package replica

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

func TestRangeSlots(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		slots := newRangeSlots(4)
		checkSixReads := func(what string, each, want time.Duration) {
			start := time.Now()
			var wg sync.WaitGroup
			for range 6 {
				wg.Go(func() {
					release, err := slots.acquire(t.Context())
					if err != nil {
						t.Error(err)
						return
					}
					time.Sleep(each)
					release()
				})
				synctest.Wait()
			}
			wg.Wait()
			if got := time.Since(start); got != want {
				t.Errorf("%s: the reads took %v, want %v", what, got, want)
			}
		}
		checkSixReads("alone", time.Millisecond, time.Millisecond)
		slots.noteItemRequest()
		checkSixReads("beside other requests", time.Millisecond, 5*time.Millisecond)
		time.Sleep(time.Second)
		checkSixReads("on a slow disk", time.Minute, time.Minute+2*maxRangeSlotTime)
		checkSixReads("alone again", time.Millisecond, time.Millisecond)
	})
}
