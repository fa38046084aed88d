package transport

import (
	"context"
	"net"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/keepalive"

	"github.com/starling-db/starling/internal/security/tlsconn"
	"github.com/starling-db/starling/internal/transport/peerwire"
)

const (
	// The flow control windows let one stream saturate 10 Gbit/s at 1 ms RTT. The connection window
	// is larger than the stream window so that an unread stream cannot block the others.
	streamWindowBytes = 4 << 20
	connWindowBytes   = 16 << 20

	ioBufferBytes = 64 << 10

	// Keepalive settings. gRPC's minimum ping interval is 10 s for clients and 1 s for servers.
	clientPingInterval = 10 * time.Second
	serverPingInterval = 5 * time.Second
	pingTimeout        = 5 * time.Second

	maxHeaderListBytes = 16 << 10
	// maxStreams limits the gRPC streams per connection. A peer uses only one, but a higher limit
	// lets a new stream start while the old one is closing.
	maxStreams = 8
)

// dial creates the gRPC client for a peer; all outgoing connections go through it. It does not
// block: the connection is established when a stream is opened. gRPC's own backoff never applies,
// because a connection is closed after its first failure.
func dial(o *Options, addr string) (*grpc.ClientConn, error) {
	connect := o.Dial
	if connect == nil {
		connect = dialTCP
	}
	return grpc.NewClient("passthrough:///"+addr,
		grpc.WithContextDialer(func(ctx context.Context, addr string) (net.Conn, error) {
			return o.TLS.Dial(ctx, addr, connect)
		}),
		grpc.WithTransportCredentials(o.TLS.Credentials()),
		grpc.WithConnectParams(grpc.ConnectParams{Backoff: backoff.DefaultConfig, MinConnectTimeout: connectTimeout}),
		grpc.WithKeepaliveParams(keepalive.ClientParameters{
			Time:                clientPingInterval,
			Timeout:             pingTimeout,
			PermitWithoutStream: true,
		}),
		grpc.WithDefaultCallOptions(
			grpc.ForceCodecV2(peerwire.NewCodec()),
			grpc.MaxCallRecvMsgSize(MaxMessageBytes),
			grpc.MaxCallSendMsgSize(MaxMessageBytes),
		),
		grpc.WithStaticStreamWindowSize(streamWindowBytes),
		grpc.WithStaticConnWindowSize(connWindowBytes),
		grpc.WithReadBufferSize(ioBufferBytes),
		grpc.WithWriteBufferSize(ioBufferBytes),
		grpc.WithMaxHeaderListSize(maxHeaderListBytes),
		grpc.WithDisableServiceConfig(),
		grpc.WithDisableRetry(),
		grpc.WithIdleTimeout(0),
		grpc.WithNoProxy(),
	)
}

func dialTCP(ctx context.Context, addr string) (net.Conn, error) {
	return new(net.Dialer).DialContext(ctx, "tcp", addr)
}

// ServerOptions returns the options for the gRPC server on which a Server is registered. That
// server must not host other services, because its limits and codec are specific to frames.
func ServerOptions(layer *tlsconn.Layer) []grpc.ServerOption {
	return []grpc.ServerOption{
		grpc.Creds(layer.Credentials()),
		grpc.ForceServerCodecV2(peerwire.NewCodec()),
		grpc.MaxRecvMsgSize(MaxMessageBytes),
		grpc.MaxSendMsgSize(MaxMessageBytes),
		grpc.KeepaliveParams(keepalive.ServerParameters{Time: serverPingInterval, Timeout: pingTimeout}),
		grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{
			MinTime:             clientPingInterval / 2,
			PermitWithoutStream: true,
		}),
		grpc.StaticStreamWindowSize(streamWindowBytes),
		grpc.StaticConnWindowSize(connWindowBytes),
		grpc.ReadBufferSize(ioBufferBytes),
		grpc.WriteBufferSize(ioBufferBytes),
		grpc.MaxHeaderListSize(maxHeaderListBytes),
		grpc.MaxConcurrentStreams(maxStreams),
		grpc.ConnectionTimeout(connectTimeout),
		grpc.WaitForHandlers(true),
	}
}
