package client

import (
	"context"
	"net"
	"sync/atomic"

	"google.golang.org/grpc/credentials"
)

// trafficMeter counts the bytes and the replies that an endpoint receives. gRPC does not report the progress of
// one message, so the Client infers it from these counts.
type trafficMeter struct{ bytes, replies atomic.Int64 }

// traffic is a reading of a trafficMeter, or the difference between two readings.
type traffic struct{ bytes, replies int64 }

func (m *trafficMeter) read() traffic { return traffic{m.bytes.Load(), m.replies.Load()} }

// advance returns the traffic since the reading last, and updates last.
func (m *trafficMeter) advance(last *traffic) traffic {
	before := *last
	*last = m.read()
	return traffic{last.bytes - before.bytes, last.replies - before.replies}
}

// maxOrdinaryReplyBytes is the average size of a reply above which a connection seems to carry a large one.
const maxOrdinaryReplyBytes = 16 << 10

// includesLargeReply reports whether more bytes have arrived than the completed replies explain.
func (t traffic) includesLargeReply() bool { return t.bytes > maxOrdinaryReplyBytes*(t.replies+1) }

// meteredCredentials counts the bytes that connections receive. A dialer could wrap them too, but gRPC would
// then no longer recognize a TCP connection and set its user timeout.
type meteredCredentials struct {
	credentials.TransportCredentials
	meter *trafficMeter
}

func (c meteredCredentials) ClientHandshake(
	ctx context.Context, authority string, conn net.Conn,
) (net.Conn, credentials.AuthInfo, error) {
	return c.TransportCredentials.ClientHandshake(ctx, authority, meteredConn{conn, c.meter})
}

func (c meteredCredentials) Clone() credentials.TransportCredentials {
	return meteredCredentials{c.TransportCredentials.Clone(), c.meter}
}

type meteredConn struct {
	net.Conn
	meter *trafficMeter
}

func (c meteredConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	c.meter.bytes.Add(int64(n))
	return n, err
}
