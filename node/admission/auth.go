package admission

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/metadata"

	"github.com/starling-db/starling/internal/protocol/callopts"
	"github.com/starling-db/starling/internal/rpcerr"
	"github.com/starling-db/starling/internal/security/auth"
	"github.com/starling-db/starling/internal/security/identity"
	"github.com/starling-db/starling/internal/security/oidc"
	"github.com/starling-db/starling/internal/security/secret"
	"github.com/starling-db/starling/internal/security/tlsconn"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// unauthenticatedMethods lists the methods that need no user credentials: health checks, which
// reveal only the node's health, and Sign and Login, which authenticate the caller themselves.
var unauthenticatedMethods = []string{
	healthpb.Health_Check_FullMethodName, healthpb.Health_List_FullMethodName, healthpb.Health_Watch_FullMethodName,
	"GET /healthz", "GET /readyz", pb.Cluster_Sign_FullMethodName, // Sign verifies node certificates itself
	pb.Cluster_Login_FullMethodName, // verifies a password
}

// monitoringMethods lists the methods that a private network may call on a node that does not require TLS,
// even if that network may not read data.
var monitoringMethods = []string{"GET /healthz", "GET /readyz", "GET /metrics"}

// authenticateOrDeny authenticates the caller and records a denial on failure. It returns the user
// whose permissions apply, or "" if the call needs no authentication.
func (g *Gate) authenticateOrDeny(ctx context.Context, method string) (user string, err error) {
	if user, err = g.authenticate(ctx, method); err != nil {
		g.recordDenial(ctx, method, err)
	}
	return user, err
}

// IsAuthenticated reports whether the caller is authenticated or does not need to be, and so may
// see status details beyond the basic health check.
func (g *Gate) IsAuthenticated(ctx context.Context) bool {
	_, err := g.authenticate(ctx, "")
	return err == nil
}

// RequiresCredentials reports whether callers on the connection of ctx must authenticate.
func (g *Gate) RequiresCredentials(ctx context.Context) bool {
	if g.opts.RequireAuth {
		return true
	}
	c := tlsconn.FromContext(ctx)
	return c != nil && c.FromOtherMachine && g.opts.ExposurePolicy.RequiresTLS(c)
}

// InternalContext returns a context whose in-process calls skip authentication and authorization.
// The calls are attributed to "node:NAME", which cannot collide with a user name. They have
// priority (see [WithPriority]). They fail [Gate.RequireUser], so they cannot issue credentials or
// grant permissions.
func (g *Gate) InternalContext(ctx context.Context) context.Context {
	ctx = callopts.With(WithPriority(ctx), func(o *callopts.Options) { o.Internal = true })
	return context.WithValue(ctx, callerKey{}, "node:"+g.opts.NodeName)
}

// PreauthorizedContext returns a context whose in-process calls skip authorization. They are still
// authenticated, attributed to the user and subject to the user's limits.
func PreauthorizedContext(ctx context.Context) context.Context {
	return callopts.With(ctx, func(o *callopts.Options) { o.Preauthorized = true })
}

func isPreauthorized(ctx context.Context) bool { return callopts.From(ctx).Preauthorized }

// isInternal reports whether the node itself made the call (see Gate.InternalContext).
func isInternal(ctx context.Context) bool { return callopts.From(ctx).Internal }

// authenticate verifies the caller's credentials and returns its user name. It returns "" and no
// error if the call needs no credentials.
func (g *Gate) authenticate(ctx context.Context, method string) (user string, err error) {
	if !g.RequiresCredentials(ctx) || isInternal(ctx) {
		return "", nil
	}
	c := tlsconn.FromContext(ctx)
	if !g.opts.RequireAuth && !c.FromPublicAddr && slices.Contains(monitoringMethods, method) {
		return "", nil
	}
	if c == nil || !c.UsesTLS {
		return "", g.plaintextError(c)
	}
	if slices.Contains(unauthenticatedMethods, method) {
		return "", nil
	}
	caller, err := g.checkCredentials(ctx, c)
	return caller.User, err
}

// plaintextError tells a caller that must authenticate, but does not use TLS, what to change.
func (g *Gate) plaintextError(c *tlsconn.Conn) error {
	if g.opts.RequireAuth {
		return g.unauthenticatedError("requires TLS; connect with the cluster's certificates (--cert-dir)")
	}
	where, flag := "on other machines", "--insecure private"
	if c.FromPublicAddr {
		where, flag = "at public addresses", "--insecure on"
	}
	return g.unauthenticatedError("requires TLS for clients " + where + ", because otherwise anyone could read and " +
		"modify the cluster's data; connect with a certificate, or start the node with " + flag)
}

func (g *Gate) unauthenticatedError(reason string) error {
	return &rpcerr.Fault{
		Code: codes.Unauthenticated, Reason: pb.Reason_REASON_UNAUTHENTICATED,
		Message: "node " + g.opts.NodeName + " " + reason,
	}
}

// checkCredentials returns the user of a TLS caller, or the reason why its credentials are invalid.
// The result has an expiration time only if a JWT authenticated the caller. A bearer token takes
// precedence over the connection's certificate because it is specific to the call.
func (g *Gate) checkCredentials(ctx context.Context, c *tlsconn.Conn) (oidc.Identity, error) {
	hasCertificate := c.Identity.Kind == identity.User
	if hasCertificate { // even beside a token, because the connection ends when its certificate expires
		g.opts.Access.RecordCertificate(c.Identity.Name, c.PeerCert)
	}
	if token := bearerToken(ctx); token != "" {
		user, err := g.opts.Access.VerifyToken(token)
		if err != nil {
			return oidc.Identity{}, g.unauthenticatedError(
				"rejected the token: " + err.Error() + "; log in again (starling login) or request a new token (starling user token)")
		}
		return oidc.Identity{User: user}, nil
	}
	switch id, err := g.signedToken(ctx); {
	case err == nil:
		return id, nil
	case errors.Is(err, oidc.ErrNotJWT), errors.Is(err, oidc.ErrForeign) && hasCertificate: // a proxy may have added it
	case errors.Is(err, oidc.ErrNoKeys): // clients try another node after this error, but not after UNAUTHENTICATED
		return oidc.Identity{}, rpcerr.NotReady("node %s cannot verify the token: %v", g.opts.NodeName, err)
	default:
		return oidc.Identity{}, g.unauthenticatedError("rejected the token: " + err.Error())
	}
	switch {
	case !hasCertificate:
		return oidc.Identity{}, g.unauthenticatedError(
			"requires a user certificate or a token; create a certificate (starling cert client) or log in with a password (starling login)")
	case !c.Expires.After(g.opts.Now()):
		return oidc.Identity{}, g.unauthenticatedError(
			"rejected the expired certificate of user " + c.Identity.Name + "; connect with a new certificate")
	}
	return oidc.Identity{User: c.Identity.Name}, nil
}

// RequireTLS returns the caller's address, or an error if the connection is not encrypted. Handlers
// of calls that carry passwords or tokens call it first.
func (g *Gate) RequireTLS(ctx context.Context) (addr string, err error) {
	c := tlsconn.FromContext(ctx)
	if c == nil || !c.UsesTLS {
		return "", g.unauthenticatedError(
			"requires TLS for requests that involve passwords, tokens or permissions; connect with the cluster's certificates (--cert-dir)")
	}
	return c.RemoteAddr().String(), nil
}

// Caller identifies an authenticated caller. Token is the caller's bearer token, and Expires is
// that token's expiration time. Both are zero if the caller authenticated with a certificate.
type Caller struct {
	Name, Addr string // user name and remote network address
	Token      secret.Text
	Expires    time.Time
	// HasJWT is true if the token is from another issuer. Token is then zero.
	HasJWT bool
}

// RequireUser authenticates the caller even if the node otherwise allows anonymous access.
func (g *Gate) RequireUser(ctx context.Context) (Caller, error) {
	addr, err := g.RequireTLS(ctx)
	if err != nil {
		return Caller{}, err
	}
	id, err := g.checkCredentials(ctx, tlsconn.FromContext(ctx))
	if err != nil {
		return Caller{}, err
	}
	c := Caller{Name: id.User, Addr: addr, Expires: id.Expires, HasJWT: !id.Expires.IsZero()}
	if token := bearerToken(ctx); token != "" {
		c.Token, c.Expires = secret.New(token), auth.TokenExpiry(token)
	}
	return c, nil
}

// bearerToken returns the call's Starling token, or "" if it has none. It ignores other
// authorization headers, such as those that proxies add.
func bearerToken(ctx context.Context) string {
	for _, value := range metadata.ValueFromIncomingContext(ctx, "authorization") {
		scheme, token, _ := strings.Cut(value, " ")
		if strings.EqualFold(scheme, "bearer") && strings.HasPrefix(token, auth.TokenPrefix) {
			return token
		}
	}
	return ""
}

// callerKey is the context key for the authenticated user's name.
type callerKey struct{}

// CallerName returns the caller's user name, or "" if it is unknown.
func CallerName(ctx context.Context) string {
	if user, ok := ctx.Value(callerKey{}).(string); ok {
		return user
	}
	if c := tlsconn.FromContext(ctx); c != nil {
		return c.Identity.Name
	}
	return ""
}

// MayReadWholeBucket reports whether the authorized caller of ctx may read every item of a bucket. It
// never blocks.
func (g *Gate) MayReadWholeBucket(ctx context.Context, bucket string) bool {
	if !g.opts.EnforcePermissions {
		return true
	}
	scan := &pb.ScanRequest{Bucket: bucket}
	return g.opts.Access.AuthorizeLocally(CallerName(ctx), pb.KV_Scan_FullMethodName, scan) == nil
}

// authorize authenticates the caller and checks its permissions. The call must continue with the
// returned context, which identifies the caller.
func (g *Gate) authorize(ctx context.Context, method string, req any) (context.Context, error) {
	user, err := g.authenticateOrDeny(ctx, method)
	if err != nil || user == "" {
		return ctx, err
	}
	if c := tlsconn.FromContext(ctx); c.Identity.Name != user {
		ctx = context.WithValue(ctx, callerKey{}, user)
	}
	if !g.opts.EnforcePermissions || isPreauthorized(ctx) {
		return ctx, nil
	}
	if err := g.opts.Access.Authorize(ctx, user, method, req); err != nil {
		if undecided, ok := errors.AsType[*rpcerr.Fault](err); ok {
			return ctx, undecided
		}
		g.recordDenial(ctx, method, err)
		g.auditRefusal(ctx, method, req, err)
		return ctx, &rpcerr.Fault{
			Code: codes.PermissionDenied, Reason: pb.Reason_REASON_FORBIDDEN, Message: err.Error(),
		}
	}
	return ctx, nil
}
