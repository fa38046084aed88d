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

func TestSingleReadIsJudgedByItsConnection(t *testing.T) {
	for name, test := range map[string]struct {
		connectionBytesPerSecond float64
		readTakes, wantEnd       time.Duration
		want                     error
	}{
		"fast enough":                  {1 << 20, 16 * time.Second, 16 * time.Second, nil},
		"too slow":                     {100 << 10, time.Hour, time.Second, ErrStalled},
		"stalled on a busy connection": {1 << 30, time.Hour, 33 * time.Second, ErrStalled},
	} {
		synctest.Test(t, func(t *testing.T) {
			conn, interrupt := context.WithTimeout(t.Context(), test.readTakes)
			defer interrupt()
			start := time.Now()
			upload := Upload{
				Size: 16 << 20, Contended: func() bool { return true }, Interrupt: interrupt,
				ConnectionBytes: func() int64 { return int64(time.Since(start).Seconds() * test.connectionBytesPerSecond) },
			}
			err := upload.Receive(func(int) (bool, error) {
				<-conn.Done()
				return true, nil
			})
			if !errors.Is(err, test.want) || time.Since(start) != test.wantEnd {
				t.Errorf("%s: got %v after %v, want %v after %v", name, err, time.Since(start), test.want, test.wantEnd)
			}
		})
	}
}
