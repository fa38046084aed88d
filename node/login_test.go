package node

import (
	"bytes"
	"context"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	reflectionpb "google.golang.org/grpc/reflection/grpc_reflection_v1"
	"google.golang.org/grpc/status"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/node/config"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/long"
)

// lockedBuffer is a log that can be read while a node writes to it.
type lockedBuffer struct {
	mu sync.Mutex
	b  bytes.Buffer
}

func (l *lockedBuffer) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.Write(p)
}

func (l *lockedBuffer) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.String()
}

// loginNode is a single-node cluster that requires authentication and supports password logins.
type loginNode struct {
	*secureNode
	log lockedBuffer
	// Certificate directories. Both contain the CA certificate; the first also contains the admin
	// user's certificate and key.
	adminCertDir, caOnlyDir string
}

func startLoginNode(t *testing.T, changes ...func(*config.Config)) *loginNode {
	t.Helper()
	g := &loginNode{adminCertDir: t.TempDir(), caOnlyDir: t.TempDir()}
	logger := slog.New(slog.NewTextHandler(&g.log, &slog.HandlerOptions{Level: slog.LevelDebug}))
	g.secureNode = startSecureNodeWith(t, Options{Logger: logger}, func(c *config.Config) {
		for _, change := range changes {
			change(c)
		}
	})
	admin, err := g.authority.Issue(userIdentity("admin"), nil, time.Now(), time.Hour)
	if err != nil {
		t.Fatal(err)
	}
	for path, text := range map[string][]byte{
		filepath.Join(g.caOnlyDir, "ca.crt"): g.caCertPEM, filepath.Join(g.adminCertDir, "ca.crt"): g.caCertPEM,
		filepath.Join(g.adminCertDir, "admin.crt"): admin.Cert, filepath.Join(g.adminCertDir, "admin.key"): admin.Key,
	} {
		if err := os.WriteFile(path, text, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	g.waitUntil("the node has a key", func() bool { return len(g.accessControl.Manager().Keys()) > 0 })
	return g
}

func (g *loginNode) waitUntil(what string, cond func() bool) {
	g.t.Helper()
	for began := time.Now(); !cond(); time.Sleep(10 * time.Millisecond) {
		if time.Since(began) > time.Minute {
			g.t.Fatalf("timed out waiting until %s", what)
		}
	}
}

// openClient opens a client with a directory of certificates.
func (g *loginNode) openClient(dir string, opts ...client.Option) (*client.Client, error) {
	tlsConfig, err := client.LoadTLS(dir)
	if err != nil {
		return nil, err
	}
	c, err := client.Open(g.t.Context(), []string{g.Addrs().Client}, append(opts, client.WithTLS(tlsConfig))...)
	if err == nil {
		g.t.Cleanup(func() { _ = c.Close() }) // never fails
	}
	return c, err
}

func (g *loginNode) mustOpenClient(dir string, opts ...client.Option) *client.Client {
	g.t.Helper()
	c, err := g.openClient(dir, opts...)
	if err != nil {
		g.t.Fatal(err)
	}
	return c
}

// httpGet sends a GET request to the HTTP port, with a bearer token unless token is empty.
func (g *loginNode) httpGet(path, token string) (code int, body string) {
	g.t.Helper()
	tlsConfig, err := client.LoadTLS(g.caOnlyDir)
	if err != nil {
		g.t.Fatal(err)
	}
	web := &http.Client{Transport: &http.Transport{TLSClientConfig: tlsConfig}}
	defer web.CloseIdleConnections()
	request, err := http.NewRequestWithContext(g.t.Context(), http.MethodGet, "https://"+g.Addrs().HTTP+path, nil)
	if err != nil {
		g.t.Fatal(err)
	}
	if token != "" {
		request.Header.Set("Authorization", "Bearer "+token)
	}
	reply, err := web.Do(request)
	if err != nil {
		g.t.Fatal(err)
	}
	raw, err := io.ReadAll(reply.Body)
	if err := errors.Join(err, reply.Body.Close()); err != nil {
		g.t.Fatal(err)
	}
	return reply.StatusCode, string(raw)
}

// openReflectionStream opens a raw stream with a fixed token that is never refreshed.
func (g *loginNode) openReflectionStream(
	token string,
) grpc.BidiStreamingClient[reflectionpb.ServerReflectionRequest, reflectionpb.ServerReflectionResponse] {
	g.t.Helper()
	tlsConfig, err := client.LoadTLS(g.caOnlyDir)
	if err != nil {
		g.t.Fatal(err)
	}
	conn, err := grpc.NewClient(g.Addrs().Client, grpc.WithTransportCredentials(credentials.NewTLS(tlsConfig)))
	if err != nil {
		g.t.Fatal(err)
	}
	g.t.Cleanup(func() { _ = conn.Close() }) // it fails only when closed already
	stream, err := reflectionpb.NewServerReflectionClient(conn).ServerReflectionInfo(metadata.AppendToOutgoingContext(g.t.Context(), "authorization", "Bearer "+token))
	if err != nil {
		g.t.Fatal(err)
	}
	return stream
}

func staticSecret(s string) func(context.Context) (string, error) {
	return func(context.Context) (string, error) { return s, nil }
}

// TestTokenAuthentication checks that a user without a certificate can read, write and use a stream
// until a password change invalidates the token.
func TestTokenAuthentication(t *testing.T) {
	t.Parallel()
	const password = "correct horse battery"
	g, ctx := startLoginNode(t), t.Context()
	admin := g.mustOpenClient(g.adminCertDir)
	if err := admin.SetPassword(ctx, "ann", password); err != nil {
		t.Fatal(err)
	}
	if err := admin.GrantRights(ctx, []client.Grant{{To: "ann", Right: client.PermissionRead, Bucket: "default"},
		{To: "ann", Right: client.PermissionWrite, Bucket: "default"}, {To: "ann", Right: client.PermissionView}}); err != nil {
		t.Fatal(err)
	}
	var logins int
	ann := g.mustOpenClient(g.caOnlyDir,
		client.WithLogin("ann", func(context.Context) (string, error) { logins++; return password, nil }))
	key := client.Key{Partition: []byte("k")}
	for range 20 {
		if _, err := ann.Put(ctx, "default", key, []byte("v")); err != nil {
			t.Fatal(err)
		}
	}
	if logins != 1 {
		t.Errorf("got %d logins, want 1", logins)
	}
	token, err := ann.CreateToken(ctx, "ann", time.Hour)
	if err != nil {
		t.Fatal(err)
	}
	if code, _ := g.httpGet("/metrics", token.Text()); code != http.StatusOK {
		t.Errorf("/metrics with a token: %d", code)
	}
	if code, _ := g.httpGet("/metrics", ""); code != http.StatusUnauthorized {
		t.Errorf("/metrics without a token: %d", code)
	}
	for what, err := range map[string]error{
		"a token for admin": func() error { _, err := ann.CreateToken(ctx, "admin", time.Hour); return err }(),
		"admin's password":  ann.SetPassword(ctx, "admin", password),
		"a longer token":    func() error { _, err := ann.CreateToken(ctx, "ann", 24*time.Hour); return err }(),
		"her own password":  ann.SetPassword(ctx, "ann", password),
		"with a wrong one":  ann.ChangePassword(ctx, "ann", "battery horse", password),
		"a wrong password": func() error {
			_, err := g.openClient(g.caOnlyDir, client.WithLogin("ann", staticSecret("wrong")))
			return err
		}(),
		"no token": func() error { _, err := g.mustOpenClient(g.caOnlyDir).Get(ctx, "default", key); return err }(),
		"a forged token": func() error {
			_, err := g.openClient(g.caOnlyDir, client.WithToken(staticSecret(token.Text()+"A")))
			return err
		}(),
	} {
		if !errors.Is(err, client.ErrPermission) {
			t.Errorf("%s: %v", what, err)
		}
	}
	if logins != 1 {
		t.Errorf("got %d logins, want 1: a wrong password is no reason to replace the token", logins)
	}
	// A token determines the caller's identity, even if the connection has another user's
	// certificate.
	if _, err := g.mustOpenClient(g.adminCertDir, client.WithToken(staticSecret(token.Text()))).
		ListRights(ctx); !errors.Is(err, client.ErrPermission) {
		t.Errorf("admin's certificate with ann's token: %v", err)
	}

	byToken := g.mustOpenClient(g.caOnlyDir, client.WithToken(staticSecret(token.Text())))
	stream := g.openReflectionStream(token.Text())
	listServices := func() error {
		if err := stream.Send(&reflectionpb.ServerReflectionRequest{MessageRequest: &reflectionpb.ServerReflectionRequest_ListServices{}}); err != nil {
			return err
		}
		_, err := stream.Recv()
		return err
	}
	if err := listServices(); err != nil {
		t.Fatal(err)
	}
	if _, err := byToken.Get(ctx, "default", key); err != nil {
		t.Fatal(err)
	}
	if err := ann.ChangePassword(ctx, "ann", password, password+" staple"); err != nil {
		t.Fatal(err)
	}
	if _, err := byToken.Get(ctx, "default", key); !errors.Is(err, client.ErrPermission) {
		t.Errorf("with an invalidated token: %v", err)
	}
	if err := listServices(); status.Code(err) != codes.Unauthenticated {
		t.Errorf("stream with an invalidated token: %v", err)
	}
}

// The old token is revoked right after the client has read it, and the file is empty for a moment.
func TestTokenFileRotation(t *testing.T) {
	t.Parallel()
	g, ctx := startLoginNode(t), t.Context()
	admin, path := g.mustOpenClient(g.adminCertDir), filepath.Join(t.TempDir(), "token")
	write := func(text string) {
		if err := os.WriteFile(path, []byte(text+"\n"), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	rotate := func() string {
		token, err := admin.CreateToken(ctx, "admin", time.Hour)
		if err != nil {
			t.Fatal(err)
		}
		write(token.Text())
		return token.Text()
	}
	old := rotate()
	c := g.mustOpenClient(g.caOnlyDir, client.WithTokenFile(path))
	put := func(when string) {
		if _, err := c.Put(ctx, "default", client.NewKey("k", ""), nil); err != nil {
			t.Errorf("%s: %v", when, err)
		}
	}
	for range 2 {
		write("")
		put("with an empty file")
		next := rotate()
		if _, err := admin.RevokeToken(ctx, old); err != nil {
			t.Fatal(err)
		}
		put("after the old token was revoked")
		old = next
	}
}

// TestTokenRefresh checks that a client keeps working when its token expires, by getting a new one from
// its callback.
func TestTokenRefresh(t *testing.T) {
	long.Test(t)
	g, ctx := startLoginNode(t), t.Context()
	admin := g.mustOpenClient(g.adminCertDir)
	tokenRequests := 0
	c := g.mustOpenClient(g.caOnlyDir, client.WithToken(func(ctx context.Context) (string, error) {
		tokenRequests++
		ttl := time.Hour
		if tokenRequests == 1 {
			ttl = 3 * time.Second
		}
		token, err := admin.CreateToken(ctx, "admin", ttl)
		return token.Text(), err
	}))
	key := client.Key{Partition: []byte("k")}
	if _, err := c.Put(ctx, "default", key, []byte("v")); err != nil {
		t.Fatal(err)
	}
	for began := time.Now(); time.Since(began) < 5*time.Second; time.Sleep(20 * time.Millisecond) {
		if _, err := c.Get(ctx, "default", key); err != nil {
			t.Fatalf("after %v and %d tokens: %v", time.Since(began), tokenRequests, err)
		}
	}
	if tokenRequests != 2 {
		t.Errorf("%d tokens were asked for", tokenRequests)
	}
}

// TestSecretsAreNotDisclosed passes known secrets through many error paths and checks that they
// appear in no response, log or metric.
func TestSecretsAreNotDisclosed(t *testing.T) {
	t.Parallel()
	const password, wrong = "planted-password-1", "planted-wrong-password-2"
	g, ctx := startLoginNode(t), t.Context()
	admin := g.mustOpenClient(g.adminCertDir)
	var output strings.Builder
	record := func(v any) { fmt.Fprintf(&output, "%v %+v %#v\n", v, v, v) }
	record(admin.SetPassword(ctx, "ann", password))
	record(admin.SetPassword(ctx, "ann lee", password))
	record(admin.SetPassword(ctx, "ann", "planted"))
	token, err := admin.CreateToken(ctx, "ann", time.Hour)
	if err != nil {
		t.Fatal(err)
	}
	record(token)
	anonymous := g.mustOpenClient(g.caOnlyDir)
	for range 7 {
		_, err := anonymous.Login(ctx, "ann", wrong)
		record(err)
	}
	forged := token.Text()[:len(token.Text())-4] + "AAAA"
	for _, text := range []string{token.Text(), forged, token.Text() + " " + password} {
		c, err := g.openClient(g.caOnlyDir,
			client.WithToken(func(context.Context) (string, error) { return text, nil }))
		record(err)
		if err == nil {
			_, err := c.ListRights(ctx)
			record(err)
			record(c.SetPassword(ctx, "bob", password))
		}
		_, body := g.httpGet("/metrics", text)
		output.WriteString(body)
	}
	plain, err := client.Open(ctx, []string{g.Addrs().Client})
	record(err)
	if err == nil {
		_, err = plain.Login(ctx, "ann", password)
		record(err)
		record(plain.Close())
	}
	shown, err := admin.Status(ctx)
	record(err)
	record(shown)
	rights, err := admin.ListRights(ctx)
	record(err)
	record(rights)
	if err := admin.GrantRights(ctx, []client.Grant{{To: "ann", Right: client.PermissionView}}); err != nil {
		t.Fatal(err)
	}
	code, metrics := g.httpGet("/metrics", token.Text())
	if code != http.StatusOK {
		t.Fatalf("/metrics: status %d", code)
	}
	output.WriteString(metrics)
	record(g.accessControl.Manager())
	output.WriteString(g.log.String())
	if !strings.Contains(output.String(), "event=SetPassword") {
		t.Error("the log has no SetPassword audit entry")
	}
	planted := map[string]string{"the password": password, "the wrong password": wrong, "the token": token.Text(), "a forged token": forged}
	for _, key := range g.accessControl.Manager().Keys() {
		for name, secret := range map[string][]byte{"the key": key.Secret[:], "the key of tokens": key.Derive("logins")} {
			planted[name], planted[name+", in hex"] = string(secret), hex.EncodeToString(secret)
			planted[name+", in base64"] = base64.RawStdEncoding.EncodeToString(secret)
		}
	}
	for name, secret := range planted {
		if at := strings.Index(output.String(), secret); at >= 0 {
			t.Errorf("%s is disclosed: %q", name, output.String()[max(0, at-200):min(output.Len(), at+len(secret)+50)])
		}
	}
}

// TestTokenCreationPermissions checks that setting passwords and creating tokens require
// authentication even while permissions are not enforced, because those credentials stay valid
// after enforcement is enabled.
func TestTokenCreationPermissions(t *testing.T) {
	t.Parallel()
	for name, change := range map[string]func(*config.Config){
		"--client-tls accept": func(c *config.Config) { c.ClientTLS = config.TLSAccept },
		"--auth off":          func(c *config.Config) { c.Auth = config.AuthOff },
	} {
		t.Run(name, func(t *testing.T) {
			g, ctx := startLoginNode(t, change), t.Context()
			tlsConfig, err := client.LoadTLS(g.caOnlyDir)
			if err != nil {
				t.Fatal(err)
			}
			for _, transport := range []credentials.TransportCredentials{
				insecure.NewCredentials(), credentials.NewTLS(tlsConfig),
			} {
				conn, err := grpc.NewClient(g.Addrs().Client, grpc.WithTransportCredentials(transport))
				if err != nil {
					t.Fatal(err)
				}
				c := pb.NewClusterClient(conn)
				_, loginErr := c.Login(ctx, &pb.LoginRequest{User: "ann", Password: "correct horse battery"})
				_, tokenErr := c.CreateToken(ctx, &pb.CreateTokenRequest{User: "admin", TtlMs: 10_000})
				_, passwordErr := c.SetPassword(ctx, &pb.SetPasswordRequest{User: "admin", Password: "correct horse battery"})
				for _, err := range []error{loginErr, tokenErr, passwordErr} {
					if status.Code(err) != codes.Unauthenticated {
						t.Errorf("%s: %v", transport.Info().SecurityProtocol, err)
					}
				}
				if err := conn.Close(); err != nil {
					t.Error(err)
				}
			}
			admin := g.mustOpenClient(g.adminCertDir)
			token, err := admin.CreateToken(ctx, "ann", time.Hour)
			if err != nil {
				t.Fatal(err)
			}
			ann := g.mustOpenClient(g.caOnlyDir, client.WithToken(staticSecret(token.Text())))
			if _, err := ann.ListRights(ctx); err != nil {
				t.Errorf("ListRights without permission enforcement: %v", err)
			}
			if _, err := ann.CreateToken(ctx, "admin", time.Hour); !errors.Is(err, client.ErrPermission) {
				t.Errorf("ann makes a token for admin: %v", err)
			}
		})
	}
}

// TestSecretsNeedTLS checks that the client refuses to send passwords or tokens without TLS.
func TestSecretsNeedTLS(t *testing.T) {
	t.Parallel()
	n := startWithPublicClients(t, func(c *config.Config) { c.Insecure = true })
	<-n.Ready()
	c, err := client.Open(t.Context(), []string{n.Addrs().Client})
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = c.Close() }() // never fails
	if _, err := c.Login(t.Context(), "ann", "correct horse battery"); !errors.Is(err, client.ErrInvalidArgument) {
		t.Errorf("a login in plaintext: %v", err)
	}
	for _, opt := range []client.Option{client.WithToken(staticSecret("slt1_")), client.WithLogin("ann", staticSecret("correct horse battery"))} {
		if _, err := client.Open(t.Context(), []string{n.Addrs().Client}, opt); !errors.Is(err, client.ErrInvalidArgument) {
			t.Errorf("a token in plaintext: %v", err)
		}
	}
}
