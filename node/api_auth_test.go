package node

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/security/identity"
	"github.com/starling-db/starling/node/config"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/long"
)

// apiProbe is a node with certificates whose API handler passes each request's context to the test.
type apiProbe struct {
	loginNode
	backend  *APIBackend
	contexts chan context.Context
}

func startAPIProbe(t *testing.T, clientTLS string) *apiProbe {
	p := &apiProbe{contexts: make(chan context.Context, 1)}
	p.secureNode = startSecureNodeWith(t, Options{
		Logger: slog.New(slog.NewTextHandler(&p.log, nil)),
		API:    func(b *APIBackend) http.Handler { p.backend = b; return p },
	}, func(c *config.Config) {
		c.APIAddr, c.ClientTLS = "127.0.0.1:0", clientTLS
		c.APIShutdownDelay = 0
	})
	return p
}

func (p *apiProbe) ServeHTTP(_ http.ResponseWriter, r *http.Request) {
	p.contexts <- context.WithoutCancel(r.Context())
}

// requestContext returns the context of an API request without a client certificate.
func (p *apiProbe) requestContext(scheme string) context.Context {
	web := &http.Client{Transport: &http.Transport{TLSClientConfig: p.tlsConfigFor(identity.Name{}, 0)}}
	defer web.CloseIdleConnections()
	reply, err := web.Get(scheme + "://" + p.Addrs().API)
	if err != nil {
		p.t.Fatal(err)
	}
	defer reply.Body.Close()
	return <-p.contexts
}

func (p *apiProbe) clientForUser(name string) *client.Client {
	c, err := client.Open(p.t.Context(), []string{p.Addrs().Client},
		client.WithTLS(p.tlsConfigFor(userIdentity(name), time.Hour)))
	if err != nil {
		p.t.Fatal(err)
	}
	p.t.Cleanup(func() { _ = c.Close() }) // never fails
	return c
}

func TestAccessKeyLifecycle(t *testing.T) {
	long.Test(t)
	p := startAPIProbe(t, config.TLSRequire)
	p.waitUntil("the node has a key", func() bool { return len(p.accessControl.Manager().Keys()) > 0 })
	admin, ctx := p.clientForUser("admin"), p.requestContext("https")
	token, err := admin.CreateToken(t.Context(), "app", time.Hour, client.AsAccessKey())
	if err != nil {
		t.Fatal(err)
	}
	id, secretKey := token.AccessKey()
	key, err := p.backend.LookUpAccessKey(ctx, id)
	if err != nil || key.Secret.Reveal() != secretKey {
		t.Fatalf("the lookup does not return the issued secret: %v", err)
	}
	_, err = p.backend.LookUpAccessKey(p.requestContext("http"), id)
	if status.Code(err) != codes.Unauthenticated || p.countLogLines("event=refused", "requires TLS") != 1 {
		t.Errorf("a lookup without TLS must be denied and logged: %v", err)
	}
	signed := metadata.NewIncomingContext(ctx, metadata.Pairs("authorization", "Bearer "+key.Token.Reveal()))
	_, err = pb.NewKVClient(p.backend.Conn).Get(signed, &pb.GetRequest{Key: itemKey("k")})
	if !strings.Contains(fmt.Sprint(err), "user app lacks the read permission") {
		t.Errorf("the key must have the permissions of its user: %v", err)
	}

	if _, err := p.clientForUser("bob").RevokeToken(t.Context(), id); !errors.Is(err, client.ErrPermission) {
		t.Errorf("a user without the admin permission revokes an access key ID: %v", err)
	}
	if _, err := admin.RevokeToken(t.Context(), id); err != nil {
		t.Fatal(err)
	}
	if _, err := p.backend.LookUpAccessKey(ctx, id); status.Code(err) != codes.Unauthenticated {
		t.Errorf("the lookup of a revoked key: %v", err)
	}
	if p.countLogLines("event=CreateToken", "access key for app", token.ID) != 1 ||
		strings.Contains(fmt.Sprintf("%s %#v %#v", p.log.String(), token, key), secretKey) {
		t.Errorf("the creation must be audited, and the secret never printed:\n%s", p.log.String())
	}
}

func TestInternalContextActsAsNode(t *testing.T) {
	t.Parallel()
	for _, mode := range []string{config.TLSRequire, config.TLSAccept} {
		p := startAPIProbe(t, mode)
		ctx, cluster := p.backend.InternalContext(t.Context()), pb.NewClusterClient(p.backend.Conn)
		_, err := cluster.CreateBucket(ctx, &pb.CreateBucketRequest{Bucket: &pb.Bucket{Name: "own"}})
		if err != nil || p.countLogLines("event=CreateBucket", "user=node:n1") != 1 {
			t.Fatalf("%s: the call must succeed and be audited: %v\n%s", mode, err, p.log.String())
		}
		stream, err := pb.NewKVClient(p.backend.Conn).Scan(ctx, &pb.ScanRequest{Bucket: "own"})
		for err == nil {
			_, err = stream.Recv()
		}
		if !errors.Is(err, io.EOF) || p.countLogLines("event=refused") > 0 {
			t.Errorf("%s: the scan ended with %v\n%s", mode, err, p.log.String())
		}
		_, err = cluster.CreateToken(ctx, &pb.CreateTokenRequest{User: "admin", TtlMs: 1000})
		if status.Code(err) != codes.Unauthenticated {
			t.Errorf("%s: the node must not issue credentials to itself: %v", mode, err)
		}
	}
}

func TestAPIRequiresCredentials(t *testing.T) {
	long.Test(t)
	for mode, want := range map[string]bool{config.TLSRequire: true, config.TLSAccept: false} {
		p := startAPIProbe(t, mode)
		remote := p.requestContext("https")
		if p.backend.RecordBadSignature(remote, errors.New("mismatch")); p.countLogLines("why=mismatch") != 1 {
			t.Errorf("%s: a bad signature was not logged", mode)
		}
		for _, ctx := range []context.Context{remote, p.requestContext("http"), t.Context()} {
			_, err := pb.NewClusterClient(p.backend.Conn).ListBuckets(ctx, &pb.ListBucketsRequest{})
			if got := p.backend.RequiresCredentials(ctx); got != want || (err != nil) != want {
				t.Errorf("%s: RequiresCredentials is %v, and an anonymous call returns %v", mode, got, err)
			}
		}
	}
}
