package threads

import (
	"errors"
	"runtime"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

func TestRaiseTimerSlack(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(0))
	runtime.LockOSThread() // read the slack on a different thread from the one that sets it
	defer runtime.UnlockOSThread()
	for _, c := range []struct {
		name         string
		processors   int
		before, want time.Duration
	}{
		{"many processors", 3, 50 * time.Microsecond, 50 * time.Microsecond},
		{"slack set by the operator", 1, 49 * time.Microsecond, 49 * time.Microsecond},
		{"few processors", 2, 50 * time.Microsecond, time.Millisecond},
	} {
		runtime.GOMAXPROCS(c.processors)
		if _, _, errno := syscall.AllThreadsSyscall(unix.SYS_PRCTL, unix.PR_SET_TIMERSLACK, uintptr(c.before), 0); errors.Is(errno, syscall.ENOTSUP) {
			t.Skip("a binary with cgo can't set the slack of all threads")
		}
		errCh := make(chan error)
		go func() { errCh <- RaiseTimerSlack() }()
		if err := <-errCh; err != nil {
			t.Fatalf("%s: %v", c.name, err)
		}
		if got, err := unix.PrctlRetInt(unix.PR_GET_TIMERSLACK, 0, 0, 0, 0); err != nil || time.Duration(got) != c.want {
			t.Errorf("%s: the slack is %v, %v; want %v", c.name, time.Duration(got), err, c.want)
		}
	}
}
