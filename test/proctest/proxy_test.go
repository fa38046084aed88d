//go:build unix

package proctest

import (
	"bytes"
	"context"
	"encoding/binary"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"testing"
)

// replyDropProxies runs one TCP proxy for each node address that a client dials. When armed, a proxy
// forwards a request that contains lostReplyKeyPrefix and then closes the connection instead of
// forwarding the reply. Matching the key avoids dropping the reply to the ring request with which
// the client verifies a new connection.
type replyDropProxies struct {
	t          testing.TB
	armed      atomic.Bool
	numDropped atomic.Int64

	mu        sync.Mutex
	listeners map[string]net.Listener // by the node's address
	conns     []net.Conn
	running   sync.WaitGroup
}

// lostReplyKeyPrefix is the prefix of the keys whose replies are lost.
const lostReplyKeyPrefix = "lost/"

// requestWatcher notes when lostReplyKeyPrefix is written to it while the proxies are armed.
type requestWatcher struct {
	armed  *atomic.Bool
	sawKey atomic.Bool
	tail   []byte // the end of the previous write, in case the key spans two
}

func (w *requestWatcher) Write(b []byte) (int, error) {
	data := append(w.tail, b...)
	if w.armed.Load() && bytes.Contains(data, []byte(lostReplyKeyPrefix)) {
		w.sawKey.Store(true)
	}
	w.tail = data[max(0, len(data)-len(lostReplyKeyPrefix)+1):]
	return len(b), nil
}

func newProxies(t testing.TB) *replyDropProxies {
	p := &replyDropProxies{t: t, listeners: make(map[string]net.Listener)}
	t.Cleanup(p.close)
	return p
}

// dial connects to addr through its proxy. Pass it to client.DialWith.
func (p *replyDropProxies) dial(ctx context.Context, addr string) (net.Conn, error) {
	lis, err := p.listener(addr)
	if err != nil {
		return nil, err
	}
	return (&net.Dialer{}).DialContext(ctx, "tcp", lis.Addr().String())
}

func (p *replyDropProxies) listener(addr string) (net.Listener, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if lis := p.listeners[addr]; lis != nil {
		return lis, nil
	}
	lis, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	p.listeners[addr] = lis
	p.running.Go(func() {
		for {
			in, err := lis.Accept()
			if err != nil {
				return // closed
			}
			p.running.Go(func() { p.serve(in, addr) })
		}
	})
	return lis, nil
}

// serve proxies one connection until either side or the proxy closes it.
func (p *replyDropProxies) serve(in net.Conn, addr string) {
	defer func() { _ = in.Close() }()
	out, err := net.Dial("tcp", addr)
	if err != nil {
		return
	}
	defer func() { _ = out.Close() }()
	p.mu.Lock()
	p.conns = append(p.conns, in, out)
	p.mu.Unlock()
	up, requests := make(chan struct{}), &requestWatcher{armed: &p.armed}
	go func() { // exits when either connection closes; serve closes both
		defer close(up)
		_, _ = io.Copy(io.MultiWriter(requests, out), in)
		_ = out.Close()
	}()
	p.forwardReplies(in, out, requests)
	_ = in.Close()
	_ = out.Close()
	<-up
}

const (
	frameHeaderSize = 9 // HTTP/2 header size: length (3), type, flags, stream (4)
	// Frame types that carry replies. After its first reply, a session sends only DATA frames.
	frameTypeData    = 0
	frameTypeHeaders = 1
)

// forwardReplies copies HTTP/2 frames one at a time, to distinguish replies from control frames.
func (p *replyDropProxies) forwardReplies(to io.Writer, from io.Reader, requests *requestWatcher) {
	for {
		var head [frameHeaderSize]byte
		if _, err := io.ReadFull(from, head[:]); err != nil {
			return
		}
		if (head[3] == frameTypeHeaders || head[3] == frameTypeData) &&
			requests.sawKey.Load() && p.armed.CompareAndSwap(true, false) {
			p.numDropped.Add(1)
			return
		}
		if _, err := to.Write(head[:]); err != nil {
			return
		}
		size := int64(binary.BigEndian.Uint32(head[:]) >> 8)
		if _, err := io.CopyN(to, from, size); err != nil {
			return
		}
	}
}

func (p *replyDropProxies) close() {
	p.mu.Lock()
	for _, lis := range p.listeners {
		_ = lis.Close()
	}
	for _, conn := range p.conns {
		_ = conn.Close()
	}
	p.mu.Unlock()
	p.running.Wait()
}
