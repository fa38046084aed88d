package node

import (
	"bytes"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/starling-db/starling/internal/security/identity"
	"github.com/starling-db/starling/internal/security/tlsconn"
	"github.com/starling-db/starling/node/config"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// TestUnauthorizedClients calls a node as unauthorized clients. Each subtest covers a kind of
// vulnerability that has affected other systems.
func TestUnauthorizedClients(t *testing.T) {
	t.Parallel()
	g := startSecureNode(t, keepDefaultConfig)
	for name, test := range map[string]func(*testing.T, *secureNode){
		"a certificate opens only the ports of its kind": testCertificatesPerPort,
		"plaintext beside TLS":                           testPlaintextRejected,
		"non-canonical method paths":                     testNonCanonicalPaths,
		"garbage before authentication":                  testGarbageOnConnect,
		"cross-site requests":                            testCrossSiteRequests,
		"admin-only methods":                             testAdminOnlyMethods,
	} {
		t.Run(name, func(t *testing.T) { test(t, g.forSubtest(t)) })
	}
	if _, err := g.kvClientFor("admin").Put(t.Context(),
		&pb.PutRequest{Key: itemKey("afterwards"), Value: []byte("fine")}); err != nil {
		t.Errorf("the node no longer serves writes: %v", err)
	}
}

// TestNoSettingAllowsAnonymousAccess makes calls without credentials under every configuration that
// requires client TLS. No setting creates a default user.
func TestNoSettingAllowsAnonymousAccess(t *testing.T) {
	t.Parallel()
	for name, change := range map[string]func(*config.Config){
		"default settings":      keepDefaultConfig,
		"permissions disabled":  func(c *config.Config) { c.Auth = config.AuthOff },
		"nodes take plaintext":  func(c *config.Config) { c.TLS, c.ClientTLS = config.TLSAccept, config.TLSRequire },
		"public addresses, too": func(c *config.Config) { c.Insecure = true },
	} {
		t.Run(name, func(t *testing.T) {
			g := startSecureNode(t, change)
			conn := g.dialClientPort(g.tlsConfigFor(identity.Name{}, 0))
			for _, method := range g.grpcMethods() {
				if strings.HasPrefix(method, "/grpc.health.") || method == pb.Cluster_Login_FullMethodName {
					continue // open to all
				}
				if err := callWithEmptyRequest(t, conn, method); status.Code(err) != codes.Unauthenticated {
					t.Errorf("%s: %v", method, err)
				}
			}
		})
	}
}

// TestPermissionTableCoversHTTPPaths requests every HTTP path. A path missing from the permission table would be
// denied even to an administrator.
func TestPermissionTableCoversHTTPPaths(t *testing.T) {
	t.Parallel()
	g := startSecureNode(t, func(c *config.Config) { c.Pprof = true })
	open := []string{"GET /healthz", "GET /readyz"}
	if len(g.httpSrv.RoutePatterns) < 4 {
		t.Errorf("the port serves %v", g.httpSrv.RoutePatterns)
	}
	for who, want := range map[identity.Name]int{
		userIdentity("admin"): http.StatusOK, userIdentity("nothing"): http.StatusForbidden,
		{}: http.StatusUnauthorized,
	} {
		web := &http.Client{Transport: &http.Transport{TLSClientConfig: g.withALPN(g.tlsConfigFor(who, time.Hour), "http")}}
		for _, pattern := range g.httpSrv.RoutePatterns {
			want := want
			if slices.Contains(open, pattern) {
				want = http.StatusOK
			}
			reply, err := web.Get("https://" + g.Addrs().HTTP + strings.TrimPrefix(pattern, "GET "))
			if err != nil {
				t.Fatal(err)
			}
			_ = reply.Body.Close()
			if reply.StatusCode != want {
				t.Errorf("%q, %s: %s, want %d", who.Name, pattern, reply.Status, want)
			}
		}
		web.CloseIdleConnections()
	}
}

// testCertificatesPerPort tries each port with certificates from the cluster's CA and from another CA
// with the same name.
func testCertificatesPerPort(t *testing.T, g *secureNode) {
	ca, err := identity.NewAuthority("starling", time.Now())
	if err != nil {
		t.Fatal(err)
	}
	otherCA := secureNode{Node: g.Node, t: t}
	if otherCA.authority, err = identity.LoadAuthority(ca.Cert, ca.Key); err != nil {
		t.Fatal(err)
	}
	inOtherCluster := func(n identity.Name) identity.Name { n.Cluster = "other"; return n }
	for _, c := range []struct {
		name string
		tls  *tls.Config
		open string // the ports that keep the connection open
	}{
		{"a user", g.tlsConfigFor(userIdentity("app"), time.Hour), "client http"},
		// The client port is for certificate renewal.
		{"a node", g.tlsConfigFor(nodeIdentity("n2"), time.Hour), "client peer gossip"},
		{"nobody", g.tlsConfigFor(identity.Name{}, 0), "client http"}, // for health checks
		{"a user of another cluster", g.tlsConfigFor(inOtherCluster(userIdentity("admin")), time.Hour), ""},
		{"a node of another cluster", g.tlsConfigFor(inOtherCluster(nodeIdentity("n2")), time.Hour), ""},
		{"a user of another CA", otherCA.tlsConfigFor(userIdentity("admin"), time.Hour), ""},
		{"a node of another CA", otherCA.tlsConfigFor(nodeIdentity("n2"), time.Hour), ""},
	} {
		for port, addr := range g.addrsByPort() {
			want := strings.Contains(c.open, port)
			timeout := 4 * time.Second // silent connections are closed after 5s anyway
			if want {
				timeout = 200 * time.Millisecond
			}
			conn, err := tls.Dial("tcp", addr, g.withALPN(c.tls, port))
			open := err == nil && !closedWithin(conn, timeout)
			if err == nil {
				_ = conn.Close()
			}
			if open != want {
				t.Errorf("%s port, %s: open %v, %v", port, c.name, open, err)
			}
		}
	}
	// Callers without a user certificate can connect, but their requests are rejected.
	for _, who := range []identity.Name{{}, nodeIdentity("n1"), nodeIdentity("admin")} {
		conn := g.dialClientPort(g.tlsConfigFor(who, time.Hour))
		if _, err := pb.NewKVClient(conn).Get(t.Context(), &pb.GetRequest{Key: itemKey("a")}); status.Code(err) != codes.Unauthenticated {
			t.Errorf("%v gets an item: %v", who, err)
		}
		if err := callWithEmptyRequest(
			t, conn, pb.Cluster_ListRights_FullMethodName,
		); status.Code(err) != codes.Unauthenticated {
			t.Errorf("ListRights as %v: %v", who, err)
		}
	}
}

// withALPN returns a copy of c with the ALPN protocol for the given port.
func (*secureNode) withALPN(c *tls.Config, port string) *tls.Config {
	c = c.Clone()
	switch port {
	case "client":
		c.NextProtos = []string{"h2"}
	case "http":
		c.NextProtos = []string{"http/1.1"}
	}
	return c
}

// testPlaintextRejected checks that the peer and gossip ports close plaintext connections, and that
// the client and HTTP ports answer every plaintext request with an authentication error.
func testPlaintextRejected(t *testing.T, g *secureNode) {
	for _, port := range []string{"peer", "gossip"} {
		conn, err := net.Dial("tcp", g.addrsByPort()[port])
		if err != nil {
			t.Fatal(err)
		}
		_, _ = io.WriteString(conn, http2.ClientPreface)
		if !closedWithin(conn, 4*time.Second) { // shorter than the handshake timeout
			t.Errorf("%s port: open to plaintext", port)
		}
		_ = conn.Close()
	}
	conn, err := grpc.NewClient(g.Addrs().Client, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = conn.Close() }()
	for _, method := range g.grpcMethods() {
		if err := callWithEmptyRequest(t, conn, method); status.Code(err) != codes.Unauthenticated {
			t.Errorf("%s: %v", method, err)
		}
	}
	for _, path := range []string{"/healthz", "/readyz", "/metrics"} {
		reply, err := http.Get("http://" + g.Addrs().HTTP + path)
		if err != nil {
			t.Fatal(err)
		}
		if _ = reply.Body.Close(); reply.StatusCode != http.StatusUnauthorized {
			t.Errorf("%s: %s", path, reply.Status)
		}
	}
	http.DefaultClient.CloseIdleConnections()
}

// grpcMethods returns the full names of all gRPC methods on the client port.
func (g *secureNode) grpcMethods() (all []string) {
	for service, info := range g.clientSrv.GetServiceInfo() {
		for _, m := range info.Methods {
			all = append(all, "/"+service+"/"+m.Name)
		}
	}
	slices.Sort(all)
	return all
}

// callWithEmptyRequest makes a call with an empty request, and returns its error, or that of its
// first reply.
func callWithEmptyRequest(t *testing.T, conn *grpc.ClientConn, method string) error {
	t.Helper()
	stream, err := conn.NewStream(t.Context(), &grpc.StreamDesc{ServerStreams: true, ClientStreams: true}, method)
	if err != nil {
		return err
	}
	if err := stream.SendMsg(&emptypb.Empty{}); err != nil && !errors.Is(err, io.EOF) {
		return err
	}
	if err := stream.CloseSend(); err != nil {
		return err
	}
	return stream.RecvMsg(&emptypb.Empty{})
}

// testNonCanonicalPaths calls every method through non-canonical variants of its path, as an administrator. No
// variant may reach the handler.
func testNonCanonicalPaths(t *testing.T, g *secureNode) {
	rawClient := g.dialRawHTTP2()
	if code := rawClient.call(pb.Cluster_ListBuckets_FullMethodName); code != codes.OK {
		t.Fatalf("the canonical path: %v", code)
	}
	for _, method := range g.grpcMethods() {
		service, name, _ := strings.Cut(strings.TrimPrefix(method, "/"), "/")
		for _, path := range []string{
			service + "/" + name, "//" + service + "/" + name, "/" + service + "//" + name, method + "/", method + "?x", method + "#x", method + " ",
			"/./" + service + "/" + name, "/x/../" + service + "/" + name, "/" + service + "%2F" + name, strings.ToUpper(method), "/" + service + "/", "/" + name, "*",
		} {
			if code := rawClient.call(path); code != codes.Unimplemented {
				t.Errorf(":path %q: %v", path, code)
			}
		}
	}
}

// rawHTTP2Client is a raw HTTP/2 client for requests that a gRPC client would never send.
type rawHTTP2Client struct {
	t        *testing.T
	framer   *http2.Framer
	headers  bytes.Buffer
	encoder  *hpack.Encoder
	streamID uint32
}

func (g *secureNode) dialRawHTTP2() *rawHTTP2Client {
	g.t.Helper()
	conn, err := tls.Dial("tcp", g.Addrs().Client,
		g.withALPN(g.tlsConfigFor(userIdentity("admin"), time.Hour), "client"))
	if err != nil {
		g.t.Fatal(err)
	}
	g.t.Cleanup(func() { _ = conn.Close() })
	_ = conn.SetDeadline(time.Now().Add(time.Minute))
	h := &rawHTTP2Client{t: g.t.(*testing.T), framer: http2.NewFramer(conn, conn), streamID: 1}
	h.encoder, h.framer.ReadMetaHeaders = hpack.NewEncoder(&h.headers), hpack.NewDecoder(4096, nil)
	if _, err := io.WriteString(conn, http2.ClientPreface); err != nil {
		g.t.Fatal(err)
	}
	if err := h.framer.WriteSettings(); err != nil {
		g.t.Fatal(err)
	}
	return h
}

// call sends an empty request to path and returns the gRPC status code.
func (h *rawHTTP2Client) call(path string) codes.Code {
	h.t.Helper()
	h.headers.Reset()
	for _, field := range [][2]string{
		{":method", "POST"}, {":scheme", "https"}, {":path", path}, {":authority", "test"}, {"content-type", "application/grpc+proto"}, {"te", "trailers"},
	} {
		if err := h.encoder.WriteField(hpack.HeaderField{Name: field[0], Value: field[1]}); err != nil {
			h.t.Fatal(err)
		}
	}
	err := errors.Join(
		h.framer.WriteHeaders(http2.HeadersFrameParam{
			StreamID: h.streamID, BlockFragment: h.headers.Bytes(), EndHeaders: true,
		}),
		h.framer.WriteData(h.streamID, true, make([]byte, 5)))
	for err == nil {
		var frame http2.Frame
		if frame, err = h.framer.ReadFrame(); err != nil {
			break
		}
		answer, is := frame.(*http2.MetaHeadersFrame)
		if !is || answer.StreamID != h.streamID || !answer.StreamEnded() {
			continue
		}
		h.streamID += 2
		for _, field := range answer.Fields {
			var code codes.Code
			if field.Name == "grpc-status" && code.UnmarshalJSON([]byte(field.Value)) == nil {
				return code
			}
		}
		h.t.Fatalf(":path %q: an answer without a status", path)
	}
	h.t.Fatalf(":path %q: no answer: %v", path, err)
	return 0
}

// testGarbageOnConnect sends random bytes at the start of connections to every port, both in plaintext and
// over TLS with a valid certificate.
func testGarbageOnConnect(t *testing.T, g *secureNode) {
	noise := rand.NewChaCha8([32]byte{7})
	for port, addr := range g.addrsByPort() {
		who := g.tlsConfigFor(userIdentity("app"), time.Hour)
		if port == "peer" || port == "gossip" {
			who = g.tlsConfigFor(nodeIdentity("n2"), time.Hour)
		}
		for round := range 48 {
			garbage := make([]byte, 1+round*50)
			_, _ = noise.Read(garbage) // never fails
			switch round % 6 {
			case 1:
				garbage = append([]byte(http2.ClientPreface), garbage...)
			case 2:
				garbage = append([]byte("GET /metrics HTTP/1.1\r\n"), garbage...)
			case 3: // HTTP/2 frames of various types with a correct length field
				frame := binary.BigEndian.AppendUint32(nil, uint32(len(garbage))<<8|uint32(round/6))
				garbage = append(append(append([]byte(http2.ClientPreface), frame...), byte(round), 0, 0, 0, 1),
					garbage...)
			case 4:
				garbage = append([]byte("\xf4\x08starling"), garbage...) // this cluster's gossip label
			case 5:
				garbage[0] = tlsconn.HandshakeRecordType
			}
			tcpConn, err := net.Dial("tcp", addr)
			if err != nil {
				t.Fatal(err)
			}
			_, _ = tcpConn.Write(garbage) // the server may close the connection mid-write
			_ = tcpConn.Close()
			tlsConn, err := tls.Dial("tcp", addr, g.withALPN(who, port))
			if err != nil {
				t.Fatalf("%s port, round %d: %v", port, round, err)
			}
			_, _ = tlsConn.Write(garbage)
			closedWithin(tlsConn, 5*time.Millisecond)
			_ = tlsConn.Close()
		}
	}
	if err := g.Err(); err != nil {
		t.Error(err)
	}
}

// testCrossSiteRequests requests each path as a browser would in a cross-site or DNS rebinding attack. Without
// a certificate the page gains nothing, with one it cannot read the response, and it can never
// modify data.
func testCrossSiteRequests(t *testing.T, g *secureNode) {
	for _, c := range []struct {
		name string
		tls  *tls.Config
		want int // expected status of /metrics
	}{
		{"nobody", g.tlsConfigFor(identity.Name{}, 0), http.StatusUnauthorized},
		{"a user without permissions", g.tlsConfigFor(userIdentity("nothing"), time.Hour), http.StatusForbidden},
		{"an administrator", g.tlsConfigFor(userIdentity("admin"), time.Hour), http.StatusOK},
	} {
		web := &http.Client{Transport: &http.Transport{TLSClientConfig: g.withALPN(c.tls, "http")}}
		for _, method := range []string{http.MethodGet, http.MethodPost, http.MethodPut, http.MethodDelete, http.MethodOptions} {
			for _, path := range []string{"/healthz", "/readyz", "/metrics", "/debug/pprof/"} {
				request, err := http.NewRequestWithContext(t.Context(), method, "https://"+g.Addrs().HTTP+path, http.NoBody)
				if err != nil {
					t.Fatal(err)
				}
				request.Host = "evil.example"
				request.Header.Set("Origin", "https://evil.example")
				request.Header.Set("Access-Control-Request-Method", method)
				reply, err := web.Do(request)
				if err != nil {
					t.Fatal(err)
				}
				_ = reply.Body.Close()
				want := http.StatusOK
				switch {
				case path == "/debug/pprof/":
					want = http.StatusNotFound
				case method != http.MethodGet:
					want = http.StatusMethodNotAllowed
				case path == "/metrics":
					want = c.want
				}
				if reply.StatusCode != want {
					t.Errorf("%s, %s %s: %s, want %d", c.name, method, path, reply.Status, want)
				}
				for header := range reply.Header {
					if strings.HasPrefix(header, "Access-Control-") || header == "Location" || header == "Set-Cookie" {
						t.Errorf("%s, %s %s: the answer has %s", c.name, method, path, header)
					}
				}
			}
		}
		web.CloseIdleConnections()
	}
}

// testAdminOnlyMethods checks that admin-only methods reject users who hold any or all of the other
// permissions.
func testAdminOnlyMethods(t *testing.T, g *secureNode) {
	var all []*pb.Grant
	for right := range pb.Right_name {
		grant := &pb.Grant{To: fmt.Sprint("user-", right), Right: pb.Right(right)}
		switch grant.Right {
		case pb.Right_RIGHT_UNSPECIFIED, pb.Right_RIGHT_ADMIN:
			continue
		case pb.Right_RIGHT_READ, pb.Right_RIGHT_WRITE, pb.Right_RIGHT_DELETE, pb.Right_RIGHT_MANAGE:
			grant.Bucket = "*"
		}
		all = append(all, grant, &pb.Grant{To: "user-all", Right: grant.Right, Bucket: grant.Bucket})
	}
	g.grant(all...)
	users := map[string]*grpc.ClientConn{}
	for _, grant := range all {
		if users[grant.GetTo()] == nil {
			users[grant.GetTo()] = g.dialClientPort(g.tlsConfigFor(userIdentity(grant.GetTo()), time.Hour))
		}
	}
	for _, method := range []string{
		pb.Cluster_RestoreBucket_FullMethodName, pb.Cluster_StageChanges_FullMethodName, pb.Cluster_ApplyChanges_FullMethodName, pb.Cluster_AbortMove_FullMethodName,
		pb.Cluster_SkipNodes_FullMethodName, pb.Cluster_Recover_FullMethodName, pb.Cluster_ChangeRights_FullMethodName, pb.Cluster_ListRights_FullMethodName,
		pb.Cluster_ChangeKeys_FullMethodName, pb.Cluster_RestoreCluster_FullMethodName, pb.Cluster_SetBucketDefaults_FullMethodName,
		pb.Cluster_SetBucketLimit_FullMethodName,
	} {
		for name, conn := range users {
			if err := callWithEmptyRequest(t, conn, method); status.Code(err) != codes.PermissionDenied {
				t.Errorf("%s, %s: %v", name, method, err)
			}
		}
	}
	if err := callWithEmptyRequest(t, users["user-all"], pb.Cluster_Status_FullMethodName); err != nil {
		t.Errorf("status: %v", err) // confirms that the grants took effect
	}
}
