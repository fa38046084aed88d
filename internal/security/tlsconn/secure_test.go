package tlsconn

import (
	"bufio"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/internal/security/identity"
)

// newTestLayer returns a Layer with a certificate for n that trusts only the issuing CA.
func newTestLayer(t *testing.T, ca identity.KeyPair, n identity.Name, allowPlaintext bool) *Layer {
	t.Helper()
	authority, err := identity.LoadAuthority(ca.Cert, ca.Key)
	if err != nil {
		t.Fatal(err)
	}
	pair, err := authority.Issue(n, nil, time.Now(), time.Hour)
	if err != nil {
		t.Fatal(err)
	}
	cert, err := tls.X509KeyPair(pair.Cert, pair.Key)
	if err != nil {
		t.Fatal(err)
	}
	trust := identity.TrustPolicy{Roots: x509.NewCertPool(), Cluster: n.Cluster, Now: time.Now}
	trust.Roots.AppendCertsFromPEM(ca.Cert)
	verify := func(s tls.ConnectionState) error {
		_, err := trust.Verify(s.PeerCertificates, identity.Node)
		return err
	}
	return &Layer{
		AllowPlaintext: allowPlaintext,
		Server:         &tls.Config{Certificates: []tls.Certificate{cert}, ClientAuth: tls.RequireAnyClientCert, VerifyConnection: verify},
		Client:         &tls.Config{Certificates: []tls.Certificate{cert}, InsecureSkipVerify: true, VerifyConnection: verify},
	}
}

func newCA(t *testing.T) identity.KeyPair {
	t.Helper()
	ca, err := identity.NewAuthority("shop", time.Now())
	if err != nil {
		t.Fatal(err)
	}
	return ca
}

// startIdentityServer starts a server that answers the line "hello" with the name in the client's
// certificate. A nil layer simulates a node without TLS support.
func startIdentityServer(t *testing.T, l *Layer) (addr string) {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = listener.Close() })
	go func() {
		for {
			raw, err := listener.Accept()
			if err != nil {
				return
			}
			go func() {
				defer func() { _ = raw.Close() }()
				_ = raw.SetDeadline(time.Now().Add(time.Minute))
				c, err := l.Accept(raw)
				if err != nil {
					return
				}
				lines := bufio.NewReader(c)
				line, err := lines.ReadString('\n')
				if err != nil || line != "hello\n" {
					return // a plaintext server rejects a TLS handshake as garbage
				}
				_, _ = io.WriteString(c, c.Identity.Name+"\n")
			}()
		}
	}()
	return listener.Addr().String()
}

func dialTCP(ctx context.Context, addr string) (net.Conn, error) {
	return new(net.Dialer).DialContext(ctx, "tcp", addr)
}

// TestTLSModeCombinations connects every pair of TLS modes. Nodes must connect if they share a
// protocol, and must use TLS if both support it.
func TestTLSModeCombinations(t *testing.T) {
	ca := newCA(t)
	name := func(n string) identity.Name { return identity.Name{Cluster: "shop", Kind: identity.Node, Name: n} }
	untrusted := newTestLayer(t, newCA(t), name("x"), false)
	for _, c := range []struct {
		name           string
		server, client *Layer
		works, secured bool
	}{
		{"off, off", nil, nil, true, false},
		{"off, accept", nil, newTestLayer(t, ca, name("n1"), true), true, false},
		{"off, require", nil, newTestLayer(t, ca, name("n1"), false), false, false},
		{"accept, off", newTestLayer(t, ca, name("n2"), true), nil, true, false},
		{"accept, accept", newTestLayer(t, ca, name("n2"), true), newTestLayer(t, ca, name("n1"), true), true, true},
		{"accept, require", newTestLayer(t, ca, name("n2"), true), newTestLayer(t, ca, name("n1"), false), true, true},
		{"require, off", newTestLayer(t, ca, name("n2"), false), nil, false, false},
		{"require, accept", newTestLayer(t, ca, name("n2"), false), newTestLayer(t, ca, name("n1"), true), true, true},
		{"require, require", newTestLayer(t, ca, name("n2"), false), newTestLayer(t, ca, name("n1"), false), true, true},
		{"require, another CA", newTestLayer(t, ca, name("n2"), false), untrusted, false, false},
		{"require, a user", newTestLayer(t, ca, name("n2"), false), newTestLayer(t, ca, identity.Name{Cluster: "shop", Kind: identity.User, Name: "admin"}, false), false, false},
		{"require, another cluster", newTestLayer(t, ca, name("n2"), false), newTestLayer(t, ca, identity.Name{Cluster: "test", Kind: identity.Node, Name: "n1"}, false), false, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			clientName, conn, err := exchangeHello(t, c.client, startIdentityServer(t, c.server))
			if (err == nil) != c.works {
				t.Fatalf("works: %v", err)
			}
			if err != nil {
				return
			}
			known, is := conn.(*Conn)
			if secured := is && known.UsesTLS; secured != c.secured {
				t.Errorf("with TLS: %v", secured)
			}
			if c.secured && (clientName != "n1" || known.Identity.Name != "n2") {
				t.Errorf("the server sees peer %q, the client sees peer %q", clientName, known.Identity)
			}
		})
	}
}

// exchangeHello sends "hello" to the test server at addr and returns the client's name as the server sees
// it.
func exchangeHello(t *testing.T, l *Layer, addr string) (string, net.Conn, error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	conn, err := l.Dial(ctx, addr, dialTCP)
	if err != nil {
		return "", nil, err
	}
	t.Cleanup(func() { _ = conn.Close() })
	if err := conn.SetDeadline(time.Now().Add(time.Minute)); err != nil {
		return "", nil, err
	}
	if _, err := io.WriteString(conn, "hello\n"); err != nil {
		return "", nil, err
	}
	line, err := bufio.NewReader(conn).ReadString('\n')
	return strings.TrimSpace(line), conn, err
}

// A handshake timeout must not cause a fallback to plaintext, because an unresponsive node may
// still support TLS.
func TestNoPlaintextFallbackOnTimeout(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = listener.Close() }()
	l := newTestLayer(t, newCA(t), identity.Name{Cluster: "shop", Kind: identity.Node, Name: "n1"}, true)
	ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	dials := 0
	_, err = l.Dial(ctx, listener.Addr().String(), func(ctx context.Context, addr string) (net.Conn, error) {
		dials++
		return dialTCP(ctx, addr)
	})
	if !errors.Is(err, context.DeadlineExceeded) || dials != 1 {
		t.Errorf("%d connections, %v", dials, err)
	}
}

// One port serves both HTTP and HTTPS, and handlers can distinguish the two. Idle connections do
// not block other clients.
func TestListenerServesHTTPAndHTTPS(t *testing.T) {
	ca := newCA(t)
	l := newTestLayer(t, ca, identity.Name{Cluster: "shop", Kind: identity.Node, Name: "n2"}, true)
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	server := &http.Server{ConnContext: ConnContext, Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.WriteString(w, FromContext(r.Context()).Identity.Name+".")
	})}
	go func() { _ = server.Serve(l.Listener(listener)) }()
	defer func() { _ = server.Close() }()
	addr := listener.Addr().String()
	for range 10 {
		silent, err := dialTCP(t.Context(), addr)
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = silent.Close() }()
	}
	client := &http.Client{Transport: &http.Transport{TLSClientConfig: newTestLayer(t, ca, identity.Name{Cluster: "shop", Kind: identity.Node, Name: "n1"}, true).Client}}
	defer client.CloseIdleConnections()
	for url, want := range map[string]string{"http://" + addr: ".", "https://" + addr: "n1."} {
		reply, err := client.Get(url)
		if err != nil {
			t.Fatal(err)
		}
		body, err := io.ReadAll(reply.Body)
		if err = errors.Join(err, reply.Body.Close()); err != nil || string(body) != want {
			t.Errorf("%s: %q, %v, want %q", url, body, err, want)
		}
	}
}

// CloseUntrusted closes only the connections whose certificates are no longer trusted.
func TestCloseUntrusted(t *testing.T) {
	ca := newCA(t)
	name := func(n string) identity.Name { return identity.Name{Cluster: "shop", Kind: identity.Node, Name: n} }
	server := newTestLayer(t, ca, name("n2"), true)
	trustedNames, verify := "n1 n3", server.Server.VerifyConnection
	server.Server.VerifyConnection = func(s tls.ConnectionState) error {
		holder, err := identity.FromCertificate(s.PeerCertificates[0])
		if err != nil || !strings.Contains(trustedNames, holder.Name) {
			return errors.New("it is not believed")
		}
		return verify(s)
	}
	near, far := net.Pipe()
	defer func() { _ = near.Close() }()
	conns := map[string]*tls.Conn{}
	for _, n := range []string{"n1", "n3"} {
		near, far := net.Pipe()
		accepted := make(chan error, 1)
		go func() {
			c, err := server.Accept(far)
			accepted <- err
			if err == nil {
				_, _ = io.Copy(c, c)
			}
		}()
		conns[n] = tls.Client(near, newTestLayer(t, ca, name(n), false).Client)
		if err := errors.Join(conns[n].SetDeadline(time.Now().Add(time.Minute)), conns[n].Handshake(), <-accepted); err != nil {
			t.Fatal(err)
		}
		defer func() { _ = conns[n].Close() }()
	}
	go func() { _, _ = server.Accept(far) }() // a plaintext connection has no certificate
	if _, err := near.Write([]byte("x")); err != nil {
		t.Fatal(err)
	}

	answers := func(n string) bool {
		_, err := io.WriteString(conns[n], "x")
		if err == nil {
			_, err = io.ReadFull(conns[n], make([]byte, 1))
		}
		return err == nil
	}
	server.CloseUntrusted()
	if !answers("n1") || !answers("n3") {
		t.Error("a connection with a trusted certificate was closed")
	}
	trustedNames = "n3"
	server.CloseUntrusted()
	if answers("n1") || !answers("n3") {
		t.Error("want only n1's connection to be closed")
	}
}
