package transport

import (
	"context"
	"fmt"
	"net"
	"sync/atomic"
	"testing"
	"time"
)

// BenchmarkCall measures concurrent 256-byte writes over loopback TCP within one process. With few
// callers each frame holds one request, as between lightly loaded nodes.
func BenchmarkCall(b *testing.B) {
	for _, callers := range []int{64, 4, 1} {
		b.Run(fmt.Sprintf("callers=%d", callers), func(b *testing.B) { benchmarkCall(b, callers) })
	}
}

func benchmarkCall(b *testing.B, callers int) {
	lis, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		b.Fatal(err)
	}
	s := serveOn(lis, testOptions(nil, testIdentity(2)), echoHandler)
	defer s.stop()
	p := NewPool(testOptions(nil, testIdentity(1)))
	defer p.Close()
	peer := Peer{ID: NodeID{2}, Addr: lis.Addr().String()}
	req := writeRequest(256)

	b.ReportAllocs()
	b.ResetTimer()
	var left atomic.Int64
	left.Store(int64(b.N))
	done := make(chan error, callers)
	for range cap(done) {
		go func() {
			ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
			defer cancel()
			for left.Add(-1) >= 0 {
				if _, err := p.Call(ctx, peer, req); err != nil {
					done <- err
					return
				}
			}
			done <- nil
		}()
	}
	for range cap(done) {
		if err := <-done; err != nil {
			b.Fatal(err)
		}
	}
	b.StopTimer()
	st := p.Stats(false)
	b.ReportMetric(float64(st.Requests)/float64(st.Frames), "requests/frame")
}
