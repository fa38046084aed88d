package inflight

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

func TestUploadIsInterruptedOnlyIfSlowAndInTheWay(t *testing.T) {
	for _, test := range []struct {
		bytesPerSecond time.Duration
		contended      bool
		want           error
	}{{1 << 20, true, nil}, {100 << 10, false, nil}, {100 << 10, true, ErrStalled}} {
		synctest.Test(t, func(t *testing.T) {
			left := 16 << 20
			pool := NewMemoryPool(1)
			var held, other Reservation
			held.TryGrow(pool, 1)
			defer held.Release()
			if test.contended {
				go func() { _ = other.Grow(t.Context(), pool, 1) }()
			}
			conn, interrupt := context.WithCancel(t.Context())
			defer interrupt()
			upload := Upload{Size: left, Contended: pool.Contended, Interrupt: interrupt}
			err := upload.Receive(func(n int) (bool, error) {
				time.Sleep(time.Duration(n) * time.Second / test.bytesPerSecond)
				left -= n
				return left <= 0, conn.Err()
			})
			if !errors.Is(err, test.want) {
				t.Errorf("%+v: got %v", test, err)
			}
		})
	}
}
