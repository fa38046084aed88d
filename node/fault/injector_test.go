package fault

import (
	"errors"
	"io"
	"net"
	"os"
	"testing"
	"testing/synctest"
	"time"
)

// TestInjectedFaultEnds checks that a fault is capped at the maximum duration, and that deadlines
// and Close still work on a stalled connection.
func TestInjectedFaultEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var d Injector
		peer, far := net.Pipe()
		defer func() { _ = far.Close() }()
		go func() { _, _ = io.Copy(io.Discard, far) }()
		c, client := d.wrapConn(peer, true), d.wrapConn(peer, false)
		if err := d.scheduleFault(false, time.Second, time.Hour); err != nil {
			t.Fatal(err)
		}
		began := time.Now()
		if _, err := c.Write([]byte("a")); err != nil || time.Since(began) != 0 {
			t.Errorf("write before the fault: %v after %v", err, time.Since(began))
		}
		time.Sleep(2 * time.Second)
		if err := d.scheduleFault(true, 0, time.Second); !errors.Is(err, errFaultActive) {
			t.Errorf("scheduling a second fault: %v", err)
		}
		if _, err := client.Write([]byte("b")); err != nil || time.Since(began) != 2*time.Second {
			t.Errorf("a client: %v after %v", err, time.Since(began))
		}
		if err := c.SetWriteDeadline(time.Now().Add(time.Second)); err != nil {
			t.Fatal(err)
		}
		if _, err := c.Write([]byte("c")); !errors.Is(err, os.ErrDeadlineExceeded) {
			t.Errorf("write past its deadline: %v", err)
		}
		if err := c.SetWriteDeadline(time.Time{}); err != nil {
			t.Fatal(err)
		}
		if _, err := c.Write([]byte("d")); err != nil || time.Since(began) != time.Second+maxFaultDuration {
			t.Errorf("it ended after %v: %v", time.Since(began), err)
		}
		if err := d.scheduleFault(false, 0, time.Minute); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second)
		time.AfterFunc(time.Second, func() { _ = c.Close() })
		if _, err := c.Write([]byte("e")); !errors.Is(err, net.ErrClosed) {
			t.Errorf("closed: %v", err)
		}
		time.Sleep(time.Minute) // let the fault's timer expire
	})
}

func TestReadTimeoutDuringFaultLosesNoData(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var d Injector
		local, remote := net.Pipe()
		c := d.wrapConn(local, true)
		if err := d.scheduleFault(false, 0, 10*time.Second); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second)
		go func() {
			_, _ = remote.Write([]byte("abcd"))
			_ = remote.Close()
		}()
		for _, size := range []int{3, 1} {
			_ = c.SetReadDeadline(time.Now().Add(time.Second))
			if n, err := c.Read(make([]byte, size)); n != 0 || !errors.Is(err, os.ErrDeadlineExceeded) {
				t.Fatalf("Read returned %d, %v during the fault, want a timeout", n, err)
			}
		}
		_ = c.SetReadDeadline(time.Time{})
		if got, err := io.ReadAll(c); string(got) != "abcd" {
			t.Errorf("read %q, %v after the fault, want abcd", got, err)
		}
	})
}
