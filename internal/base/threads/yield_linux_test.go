package threads

import (
	"testing"

	"golang.org/x/sys/unix"
)

func TestReadsYieldOnlyWhileThatHelps(t *testing.T) {
	const reads = 10_000
	var policy yieldPolicy
	for _, phase := range []struct {
		name                 string
		readyPercent         int // of the reads find their data after the last yield
		minFilled, maxYields int
	}{
		{"busy", 100, reads, maxYields * reads},
		{"idle or slow", 0, 0, reads / 20},
		{"rarely in time", 10, 0, reads / 10},
		{"busy again", 70, reads * 65 / 100, maxYields * reads},
	} {
		filled, yields := 0, 0
		for i := range reads {
			readyAt := yields + maxYields
			if policy.retry(func() bool { yields++; return yields == readyAt && i*37%100 < phase.readyPercent }) {
				filled++
			}
		}
		if filled < phase.minFilled || yields > phase.maxYields {
			t.Errorf("%+v: %d yields filled %d reads", phase, yields, filled)
		}
	}
}

func TestReadWithoutNoWaitSupportDoesNotYield(t *testing.T) {
	f, raw := openRawFile(t, "/proc/self/comm")
	p := make([]byte, 1)
	if _, err := unix.Preadv2(int(f.Fd()), [][]byte{p}, 0, unix.RWF_NOWAIT); err != unix.EOPNOTSUPP {
		t.Skipf("procfs does not reject RWF_NOWAIT: %v", err)
	}
	readYields.numFutile.Store(0)
	if !ReadAt(raw, p, 0) {
		t.Error("the read failed")
	}
	if readYields.numFutile.Load() != 0 {
		t.Error("the read yielded")
	}
}
