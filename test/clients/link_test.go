//go:build unix

package clients

import (
	"bytes"
	"context"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/starling-db/starling/internal/base/workers"
)

// link is a TCP load balancer with faults. It does not know the protocol, so it serves both HTTP and gRPC.
type link struct {
	url string

	mu       sync.Mutex
	faults   linkFaults
	accepted int
	sent     []byte    // by clients, in the order of arrival
	held     int       // the number of reads that wait for a frozen node
	freeAt   time.Time // the end of the last transmission on a thin link
}

type linkFaults struct {
	// frozenBelow freezes the connections with a lower number, counted from 0. As with a stopped process, their
	// requests are delivered afterward, even if the client has disconnected.
	frozenBelow int

	holdsReplies bool

	requestDelay, replyDelay time.Duration
	// bytesPerSecond is shared by all connections and both directions. Zero is unlimited.
	bytesPerSecond int
}

// startLink spreads connections over the nodes in turn.
func startLink(t *testing.T, nodes ...string) *link {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	l := &link{url: "http://" + listener.Addr().String()}
	ctx, stop := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() {
		for number := 0; ; number++ {
			near, err := listener.Accept()
			if err != nil {
				return
			}
			l.locked(func() { l.accepted++ })
			running.Go(func() { l.relay(ctx, number, near, nodes[number%len(nodes)]) })
		}
	})
	t.Cleanup(func() {
		stop()
		must(t, listener.Close())
		running.Wait()
	})
	return l
}

func (l *link) locked(f func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	f()
}

func (l *link) inject(faults linkFaults) { l.locked(func() { l.faults = faults }) }

// freezeOneNode acts as if all open connections and the next new one led to a node that has just frozen.
func (l *link) freezeOneNode() { l.locked(func() { l.faults.frozenBelow = l.accepted + 1 }) }

func (l *link) address() string { return strings.TrimPrefix(l.url, "http://") }

// thaw ends all faults, and waits until the held requests have been passed on.
func (l *link) thaw(t *testing.T) {
	l.inject(linkFaults{})
	eventually(t, func() (err error) {
		l.locked(func() { err = atMost("held requests", l.held, 0) })
		return err
	})
}

// count returns how often clients have sent a text.
func (l *link) count(text string) (n int) {
	l.locked(func() { n = bytes.Count(l.sent, []byte(text)) })
	return n
}

func (l *link) relay(ctx context.Context, number int, near net.Conn, node string) {
	defer near.Close()
	far, err := new(net.Dialer).DialContext(ctx, "tcp", node)
	if err != nil {
		return
	}
	defer far.Close()
	defer context.AfterFunc(ctx, func() { _, _ = near.Close(), far.Close() })()
	var requests sync.WaitGroup
	requests.Go(func() {
		l.forward(ctx, number, near, far, false)
		// A node that wakes up can act on a request before it notices the closed connection.
		workers.Sleep(ctx, 200*time.Millisecond)
		_ = far.Close()
	})
	l.forward(ctx, number, far, near, true)
	_ = near.Close()
	requests.Wait()
}

// forward copies one direction of a connection. It reads ahead only as far as a delay needs.
func (l *link) forward(ctx context.Context, number int, from, to net.Conn, isReply bool) {
	type piece struct {
		data []byte
		due  time.Time
	}
	pieces := make(chan piece, 256)
	var writing sync.WaitGroup
	defer writing.Wait()
	defer close(pieces)
	writing.Go(func() {
		for p := range pieces {
			workers.Sleep(ctx, time.Until(p.due))
			_, _ = to.Write(p.data) // the other direction notices a closed connection
		}
	})
	for buffer := make([]byte, 32<<10); ; {
		n, err := from.Read(buffer)
		if err != nil {
			return
		}
		if !isReply {
			l.locked(func() { l.sent = append(l.sent, buffer[:n]...) })
		}
		p := piece{data: bytes.Clone(buffer[:n])}
		if faults := l.transmit(ctx, number, n, isReply); isReply {
			p.due = time.Now().Add(faults.replyDelay)
		} else {
			p.due = time.Now().Add(faults.requestDelay)
		}
		pieces <- p
	}
}

// transmit waits until a connection is not frozen and the link has carried n bytes.
func (l *link) transmit(ctx context.Context, number, n int, isReply bool) (faults linkFaults) {
	l.locked(func() { l.held++ })
	defer l.locked(func() { l.held-- })
	for {
		l.locked(func() { faults = l.faults })
		if isHeld := number < faults.frozenBelow || isReply && faults.holdsReplies; !isHeld || !workers.Sleep(ctx, 20*time.Millisecond) {
			break
		}
	}
	if faults.bytesPerSecond > 0 {
		var due time.Time
		l.locked(func() {
			// The link catches up after a short stall, so that a busy machine does not make it thinner.
			if earliest := time.Now().Add(-200 * time.Millisecond); l.freeAt.Before(earliest) {
				l.freeAt = earliest
			}
			l.freeAt = l.freeAt.Add(time.Duration(n) * time.Second / time.Duration(faults.bytesPerSecond))
			due = l.freeAt
		})
		workers.Sleep(ctx, time.Until(due))
	}
	return faults
}
