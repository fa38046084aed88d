package node

import (
	"context"
	"time"

	"github.com/starling-db/starling/internal/security/auth"
	"github.com/starling-db/starling/internal/security/secret"
	"github.com/starling-db/starling/node/admission"
)

// AccessKey holds the secrets that belong to an access key ID.
type AccessKey struct {
	// Secret is the secret access key, with which the client signs its requests.
	Secret secret.Text
	// Token is the equivalent bearer token. Calls on APIBackend.Conn authenticate with it through the
	// incoming metadata "authorization: Bearer TOKEN".
	Token secret.Text
}

// RequiresCredentials reports whether callers on the connection of ctx must authenticate.
func (b *APIBackend) RequiresCredentials(ctx context.Context) bool {
	return b.node.admission.RequiresCredentials(ctx)
}

// LookUpAccessKey returns the secrets of a valid access key. If no valid key has this ID, or the
// connection does not use TLS, it records a denial and returns an UNAUTHENTICATED status error.
//
// An ID is public, so the caller must verify the request's signature before it acts with the Token.
func (b *APIBackend) LookUpAccessKey(ctx context.Context, id string) (AccessKey, error) {
	key, err := b.node.admission.LookUpAccessKey(ctx, id)
	return AccessKey{Secret: key.Secret, Token: key.Token}, err
}

// AccessKeyUser returns the user that a key belongs to, or "" if the key is no longer valid.
func (b *APIBackend) AccessKeyUser(key AccessKey) string {
	return b.node.admission.AccessKeyUser(auth.AccessKey{Token: key.Token})
}

// IsAccessKeyExpired reports whether id belongs to an access key of this cluster that has expired.
func (b *APIBackend) IsAccessKeyExpired(id string) bool {
	return b.node.accessControl.Manager().IsAccessKeyExpired(id, b.node.opts.Now())
}

// RecordBadSignature counts and logs the denial of a request whose signature is missing or invalid.
// The text of cause is logged, so it must contain no secret.
func (b *APIBackend) RecordBadSignature(ctx context.Context, cause error) {
	b.node.admission.RecordBadSignature(ctx, cause)
}

// InternalContext returns a context for the node's own background work. Calls on Conn with it need no
// credentials or permissions, and have priority over clients' calls, so it must never be used on behalf of
// a client.
func (b *APIBackend) InternalContext(ctx context.Context) context.Context {
	return b.node.admission.InternalContext(ctx)
}

// PreauthorizedContext returns a context whose calls on Conn act as the same user, but need no
// permissions. The caller must have used CheckRequest for what the user asked to do.
func (b *APIBackend) PreauthorizedContext(ctx context.Context) context.Context {
	return admission.PreauthorizedContext(ctx)
}

// ExchangeToken calls [admission.Gate.ExchangeToken].
func (b *APIBackend) ExchangeToken(
	ctx context.Context, jwt string, ttl time.Duration,
) (key auth.AccessKey, user string, expires time.Time, err error) {
	return b.node.admission.ExchangeToken(ctx, jwt, ttl)
}
