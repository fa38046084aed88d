package certs

import (
	"bytes"
	"context"
	"errors"
	"net"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"

	"github.com/starling-db/starling/internal/security/identity"
	"github.com/starling-db/starling/internal/security/tlsconn"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// signer is a gRPC server that implements only the Sign RPC of a node's client port.
type signer struct {
	pb.UnimplementedClusterServer
	k *Manager
}

func (s signer) Sign(ctx context.Context, req *pb.SignRequest) (*pb.SignResponse, error) {
	return s.k.Sign(tlsconn.FromContext(ctx).PeerCert, req.GetPublicKey())
}

// startSignServer starts a Sign server for this directory's node, and returns its address.
func (d *testCertDir) startSignServer() string {
	d.t.Helper()
	k, err := d.openManager()
	if err != nil {
		d.t.Fatal(err)
	}
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		d.t.Fatal(err)
	}
	server := grpc.NewServer(grpc.Creds(k.ClientTLS("h2", identity.Node).Credentials()))
	pb.RegisterClusterServer(server, signer{k: k})
	go func() { _ = server.Serve(listener) }()
	d.t.Cleanup(server.Stop)
	d.signingManager = k
	return listener.Addr().String()
}

// reloadSigner reloads the certificate directory of the signing node.
func (d *testCertDir) reloadSigner() {
	d.t.Helper()
	if _, err := d.signingManager.Reload(d.t.Context()); err != nil {
		d.t.Fatal(err)
	}
}

// joinToken makes a join token.
func (d *testCertDir) joinToken(n identity.Name, addrs ...string) []byte {
	return []byte(identity.Ticket{
		KeyPair: d.issue(n, time.Hour), CACerts: d.ca.Cert, IssuerAddrs: addrs,
	}.Encode() + "\n")
}

// newJoiningDirectory returns the directory of a new node, which contains only a join token.
func newJoiningDirectory(t *testing.T, token []byte) *testCertDir {
	t.Helper()
	d := &testCertDir{t: t, path: t.TempDir(), now: noon, meta: map[string][]byte{}}
	d.write(JoinTokenFile, token)
	return d
}

// A node enrolls with a join token, keeps its certificate across restarts, renews it, and follows a
// CA rotation.
func TestEnrollment(t *testing.T) {
	authority := newTestCertDir(t)
	addr := authority.startSignServer()
	plain := newTestCertDir(t) // a node without the CA key
	plain.ca = authority.ca
	plain.write(CAKeyFile, nil)
	plain.write(CACertFile, authority.ca.Cert)
	pair := authority.issue(nodeIdentity("n4"), time.Hour)
	plain.write(NodeCertFile, pair.Cert)
	plain.write(NodeKeyFile, pair.Key)

	token := authority.joinToken(nodeIdentity("n4"), plain.startSignServer(), addr)
	d := newJoiningDirectory(t, token)
	k, err := d.openManager()
	if err != nil {
		t.Fatal(err)
	}
	if want := noon.Add(issuedCertTTL); !k.Expires().Equal(want) {
		t.Errorf("it expires at %v, want %v", k.Expires(), want)
	}
	if used, err := identity.ParseTicket(token); err != nil || bytes.Equal(k.current.Load().enrollment.Key, used.Key) {
		t.Errorf("the node still uses the join token's key, %v", err)
	}
	checkReload := func(what string, want bool) {
		t.Helper()
		if changed, err := k.Reload(t.Context()); err != nil || changed != want {
			t.Errorf("%s: changed %v, %v", what, changed, err)
		}
	}
	checkReload("at once", false)

	d.write(JoinTokenFile, nil)
	if k, err = d.openManager(); err != nil {
		t.Fatalf("a restart without the token: %v", err)
	}
	at := func(after time.Duration) {
		d.now, authority.now = noon.Add(after), noon.Add(after)
		authority.reloadSigner()
	}
	at(issuedCertTTL/3*2 - time.Hour)
	checkReload("before two thirds", false)
	at(issuedCertTTL/3*2 + time.Hour)
	checkReload("after two thirds", true)
	if want := d.now.Add(issuedCertTTL); !k.Expires().Equal(want) {
		t.Errorf("then it expires at %v, want %v", k.Expires(), want)
	}

	next := newTestCertDir(t)
	authority.write(CACertFile, append(bytes.Clone(authority.ca.Cert), next.ca.Cert...))
	authority.reloadSigner()
	checkReload("with a second CA", true)
	authority.write(CAKeyFile, next.ca.Key)
	authority.reloadSigner()
	if changed, err := k.Reload(t.Context()); changed || err == nil || !strings.Contains(err.Error(), "starling cert token --name n4 and save it as join.token") {
		t.Errorf("when the second CA signs: changed %v, %v", changed, err)
	}
	next.now = d.now
	d.write(JoinTokenFile, append([]byte("\ufeff"), next.joinToken(nodeIdentity("n4"), addr)...))
	checkReload("with a token of the second CA", true)
	authority.write(CACertFile, next.ca.Cert)
	authority.reloadSigner()
	checkReload("without the first CA", true)
	checkReload("after the change", false)
	if _, err := identity.LoadAuthority(k.current.Load().enrollment.CACerts, authority.ca.Key); err == nil {
		t.Error("the node still trusts the first CA")
	}

	d.write(JoinTokenFile, nil)
	d.write(CACertFile, next.ca.Cert)
	d.write(CAKeyFile, next.ca.Key)
	checkReload("with the CA's key", true)
	d.write(CACertFile, nil)
	d.write(CAKeyFile, nil)
	if changed, err := k.Reload(t.Context()); changed || err == nil {
		t.Errorf("with an empty directory: changed %v, %v", changed, err)
	}
}

// A running node whose certificate is rejected can enroll again with a new token. An invalid token
// changes nothing.
func TestReenrollWithNewToken(t *testing.T) {
	first, second := newTestCertDir(t), newTestCertDir(t)
	d := newJoiningDirectory(t, first.joinToken(nodeIdentity("n4"), first.startSignServer()))
	k, err := d.openManager()
	if err != nil {
		t.Fatal(err)
	}
	d.write(JoinTokenFile, []byte("garbage"))
	if changed, err := k.Reload(t.Context()); changed || err == nil || !strings.Contains(err.Error(), "join.token: not a join token") {
		t.Errorf("changed %v, %v", changed, err)
	}
	if _, err := d.openManager(); err != nil {
		t.Errorf("a restart with a token that can't be used: %v", err)
	}
	d.write(JoinTokenFile, second.joinToken(nodeIdentity("n4"), second.startSignServer()))
	if changed, err := k.Reload(t.Context()); !changed || err != nil {
		t.Errorf("changed %v, %v", changed, err)
	}
	if _, err := identity.LoadAuthority(k.current.Load().enrollment.CACerts, second.ca.Key); err != nil {
		t.Errorf("after a token of another CA: %v", err)
	}
}

// The error for each unusable token states the cause and the remedy.
func TestInvalidTokens(t *testing.T) {
	authority, otherCA := newTestCertDir(t), newTestCertDir(t)
	addr := authority.startSignServer()
	good := authority.joinToken(nodeIdentity("n4"), addr)
	closed, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	if err := closed.Close(); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		name, want string
		token      []byte
		after      time.Duration
		retryable  bool
	}{
		{name: "expired", token: good, after: 2 * time.Hour, want: "join.token: the certificate expired at 2030-01-02T13:00:00Z (current time: 2030-01-02T14:00:00Z); create a new join token with starling cert token --name n4"},
		{name: "not yet valid", token: good, after: -2 * time.Hour, want: "check the clocks of both machines"},
		{name: "damaged", token: good[:300], want: "join.token: the join token is corrupt or incomplete; copy the whole token again"},
		{
			name: "another node's", token: authority.joinToken(nodeIdentity("n5"), addr),
			want: `the certificate was issued for node "n5", but this node is "n4" (--name)`,
		},
		{
			name:  "a user's",
			token: authority.joinToken(identity.Name{Cluster: "shop", Kind: identity.User, Name: "n4"}, addr),
			want:  `the certificate was issued for user "n4"`,
		},
		{
			name:  "another cluster's",
			token: authority.joinToken(identity.Name{Cluster: "test", Kind: identity.Node, Name: "n4"}, addr),
			want:  `the certificate was issued for cluster "test", but this node belongs to "shop" (--cluster)`,
		},
		{
			name: "another CA's", token: otherCA.joinToken(nodeIdentity("n4"), addr),
			want: "the cluster now uses a different CA; create a new join token",
		},
		{
			name: "issuer unreachable", token: authority.joinToken(nodeIdentity("n4"), closed.Addr().String()),
			want: "connection refused", retryable: true,
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			d := newJoiningDirectory(t, c.token)
			d.now = noon.Add(c.after)
			k := &Manager{opts: d.options()}
			found, err := k.readDir()
			if err != nil {
				t.Fatal(err)
			}
			_, err = k.load(t.Context(), found)
			_, retryable := errors.AsType[*noIssuerError](err)
			if err == nil || !strings.Contains(err.Error(), c.want) || retryable != c.retryable {
				t.Errorf("%v; retryable: %v", err, retryable)
			}
			if len(d.meta) > 0 {
				t.Error("a failed enrollment was stored")
			}
		})
	}
}
