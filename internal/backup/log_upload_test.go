package backup

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

func TestUploadPauseIgnoresClockJump(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		start := time.Now()
		jumpsBack := func() time.Time {
			if time.Since(start) < time.Second {
				return time.Now()
			}
			return time.Now().Add(-time.Hour)
		}
		a := &Archiver{opts: &Options{Now: jumpsBack}}
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if !a.awaitSegment(ctx, 5*time.Second) {
			t.Error("a pause of 5 s has not ended after a minute")
		}
	})
}
