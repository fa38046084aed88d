package tlsconn

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"syscall"
	"time"

	"github.com/starling-db/starling/internal/security/identity"
)

// Layer is the TLS configuration for one kind of connection, such as peer or client connections.
type Layer struct {
	// Server and Client configure inbound and outbound connections. They must verify certificates
	// in VerifyConnection.
	Server, Client *tls.Config
	// AllowPlaintext accepts inbound plaintext, and falls back to plaintext for nodes without TLS.
	AllowPlaintext bool
	// HandshakeLimiter limits inbound handshakes on a port that untrusted clients can reach. It may
	// be nil.
	HandshakeLimiter *HandshakeLimiter

	trackedConns sync.Map // set of inbound *trackedConn
}

// Conn is a connection on which TLS or plaintext has been negotiated.
type Conn struct {
	net.Conn
	// UsesTLS is true if the connection uses TLS. Identity is the peer's identity, if the peer
	// presented a certificate.
	UsesTLS  bool
	Identity identity.Name
	// PeerCert is the peer's certificate, if any, and Expires is its expiration time.
	PeerCert *x509.Certificate
	Expires  time.Time
	// FromOtherMachine is true if the connection comes from another machine, and FromPublicAddr if that
	// machine also has a public address.
	FromOtherMachine, FromPublicAddr bool
	// Accepted is the connection that the listener returned, or nil for an outbound connection.
	Accepted net.Conn
}

// HandshakeRecordType is the first byte that a client sends in a TLS handshake.
const HandshakeRecordType = 0x16

// Accept detects whether an inbound connection uses TLS and, if so, completes the handshake. It
// sets no I/O timeout, so the caller should set a deadline on raw.
func (l *Layer) Accept(raw net.Conn) (*Conn, error) {
	c, err := l.negotiateInbound(raw)
	if err != nil {
		return nil, err
	}
	c.FromOtherMachine, c.FromPublicAddr = isFromOtherMachine(raw), IsFromPublicAddr(raw)
	c.Accepted = raw
	if l != nil && !c.Identity.IsZero() {
		tlsConn := c.Conn.(*tls.Conn)
		c.Conn = l.track(c)
		// Verify again now that the connection is tracked, because the trusted CAs may have changed
		// during the handshake.
		if err := l.Server.VerifyConnection(tlsConn.ConnectionState()); err != nil {
			return nil, errors.Join(err, c.Conn.Close())
		}
	}
	return c, nil
}

// StillTrusts reports whether the peer's certificate would still pass verification. c must come
// from Dial.
func (l *Layer) StillTrusts(c *Conn) bool {
	if l == nil || c == nil || !c.UsesTLS {
		return true
	}
	tlsConn, ok := c.Conn.(*tls.Conn)
	return !ok || l.Client.VerifyConnection(tlsConn.ConnectionState()) == nil
}

// trackedConn is an inbound connection whose peer presented a certificate. The Layer tracks it so
// that it can close the connection once the certificate is no longer trusted.
type trackedConn struct {
	*tls.Conn
	layer       *Layer
	expiryTimer *time.Timer // closes the connection when a user certificate expires; nil for nodes
}

func (l *Layer) track(c *Conn) net.Conn {
	k := &trackedConn{Conn: c.Conn.(*tls.Conn), layer: l}
	if c.Identity.Kind == identity.User {
		// Close when the certificate expires. The client reconnects with its current certificate.
		k.expiryTimer = time.AfterFunc(time.Until(c.Expires), func() { _ = k.Conn.Close() })
	}
	l.trackedConns.Store(k, nil)
	return k
}

// Close implements net.Conn.
func (k *trackedConn) Close() error {
	k.layer.trackedConns.Delete(k)
	if k.expiryTimer != nil {
		k.expiryTimer.Stop()
	}
	return k.Conn.Close()
}

// CloseUntrusted closes inbound connections whose certificates are no longer trusted.
func (l *Layer) CloseUntrusted() {
	if l == nil {
		return
	}
	l.trackedConns.Range(func(key, _ any) bool {
		if k := key.(*trackedConn); l.Server.VerifyConnection(k.ConnectionState()) != nil {
			// Closing the raw connection skips the TLS close_notify alert, which can block for
			// seconds. The server then closes the TLS connection.
			_ = k.NetConn().Close()
		}
		return true
	})
}

func (l *Layer) negotiateInbound(raw net.Conn) (*Conn, error) {
	if l == nil {
		return &Conn{Conn: raw}, nil
	}
	first := make([]byte, 1)
	if _, err := io.ReadFull(raw, first); err != nil {
		l.HandshakeLimiter.reportIfRejected(err)
		return nil, err
	}
	prefixed := &prefixedConn{Conn: raw, prefix: first}
	if first[0] == HandshakeRecordType {
		return l.HandshakeLimiter.serverHandshake(prefixed, l.Server)
	}
	if !l.AllowPlaintext {
		return nil, errors.New("received a plaintext connection, but this port requires TLS")
	}
	return &Conn{Conn: prefixed}, nil
}

// Dial connects to a node. If TLS is optional and the node lacks it, Dial reconnects in plaintext.
func (l *Layer) Dial(
	ctx context.Context, addr string, dial func(context.Context, string) (net.Conn, error),
) (net.Conn, error) {
	raw, err := dial(ctx, addr)
	if err != nil || l == nil {
		return raw, err
	}
	conn, err := handshake(ctx, tls.Client(raw, l.Client))
	if err == nil {
		return conn, nil
	}
	_ = raw.Close() // the handshake has failed
	if !l.AllowPlaintext || ctx.Err() != nil || !isPlaintextServer(err) {
		return nil, fmt.Errorf("TLS handshake with %s failed: %w", addr, err)
	}
	if raw, err = dial(ctx, addr); err != nil {
		return nil, err
	}
	return &Conn{Conn: raw}, nil
}

// isPlaintextServer reports whether a handshake error suggests that the server does not support
// TLS.
//
// A server without TLS closes the connection or answers in plaintext. A timeout shows nothing of the
// kind, and does not cause a fallback to plaintext.
func isPlaintextServer(err error) bool {
	_, plain := errors.AsType[tls.RecordHeaderError](err)
	return plain || errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) ||
		errors.Is(err, syscall.ECONNRESET) || errors.Is(err, syscall.EPIPE)
}

func handshake(ctx context.Context, conn *tls.Conn) (*Conn, error) {
	if err := conn.HandshakeContext(ctx); err != nil {
		return nil, err
	}
	out := &Conn{Conn: conn, UsesTLS: true}
	if chain := conn.ConnectionState().PeerCertificates; len(chain) > 0 {
		var err error
		if out.Identity, err = identity.FromCertificate(chain[0]); err != nil {
			return nil, err
		}
		out.PeerCert, out.Expires = chain[0], chain[0].NotAfter
	}
	return out, nil
}

// prefixedConn replays bytes that were already read from the connection.
type prefixedConn struct {
	net.Conn
	prefix []byte
}

// Read implements net.Conn.
func (c *prefixedConn) Read(b []byte) (int, error) {
	if len(c.prefix) == 0 {
		return c.Conn.Read(b)
	}
	n := copy(b, c.prefix)
	c.prefix = c.prefix[n:]
	return n, nil
}
