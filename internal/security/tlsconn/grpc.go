package tlsconn

import (
	"context"
	"net"

	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/peer"
)

// Credentials returns gRPC credentials that make the Conn available to FromContext. A client that
// uses them must create its connections with Dial.
func (l *Layer) Credentials() credentials.TransportCredentials { return grpcCredentials{l} }

type grpcCredentials struct{ layer *Layer }

// ServerHandshake implements credentials.TransportCredentials. gRPC has already set a deadline.
func (g grpcCredentials) ServerHandshake(raw net.Conn) (net.Conn, credentials.AuthInfo, error) {
	c, err := g.layer.Accept(raw)
	if err != nil {
		return nil, nil, err
	}
	return c.Conn, newAuthInfo(c), nil
}

// ClientHandshake implements credentials.TransportCredentials.
func (g grpcCredentials) ClientHandshake(
	_ context.Context, _ string, raw net.Conn,
) (net.Conn, credentials.AuthInfo, error) {
	c, ok := raw.(*Conn)
	if !ok {
		c = &Conn{Conn: raw}
	}
	return c.Conn, newAuthInfo(c), nil
}

// Info implements credentials.TransportCredentials.
func (g grpcCredentials) Info() credentials.ProtocolInfo {
	return credentials.ProtocolInfo{SecurityProtocol: "starling"}
}

// Clone implements credentials.TransportCredentials.
func (g grpcCredentials) Clone() credentials.TransportCredentials { return g }

// OverrideServerName implements credentials.TransportCredentials. Host names are not verified.
func (g grpcCredentials) OverrideServerName(string) error { return nil }

// authInfo carries a Conn in the context of a gRPC call.
type authInfo struct {
	credentials.CommonAuthInfo
	conn *Conn
}

func newAuthInfo(c *Conn) authInfo {
	level := credentials.NoSecurity
	if c.UsesTLS {
		level = credentials.PrivacyAndIntegrity
	}
	return authInfo{credentials.CommonAuthInfo{SecurityLevel: level}, c}
}

// AuthType implements credentials.AuthInfo.
func (authInfo) AuthType() string { return "starling" }

// FromContext returns the connection of a gRPC call or HTTP request, or nil if it is unknown.
func FromContext(ctx context.Context) *Conn {
	if lazy, ok := ctx.Value(connKey{}).(*lazyConn); ok {
		return lazy.negotiated.Load()
	}
	if p, ok := peer.FromContext(ctx); ok {
		if i, ok := p.AuthInfo.(authInfo); ok {
			return i.conn
		}
	}
	return nil
}
