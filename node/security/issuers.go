package security

import (
	"context"
	"fmt"
	"time"

	"github.com/starling-db/starling/internal/security/auth"
	"github.com/starling-db/starling/internal/security/oidc"
)

// Issuers authenticates users by signed tokens (JWTs) from the issuers that the operator lists.
type Issuers struct {
	*oidc.Verifier
	access *Access
}

// OpenIssuers returns nil if the node's settings list no issuer. Valid settings ensure that the nodes share their
// access list, so that a revocation reaches this node.
func OpenIssuers(a *Access) (*Issuers, error) {
	c := a.opts.Config
	if c.TokenAudience() == "" {
		return nil, nil
	}
	verifier, err := oidc.New(oidc.Options{
		Issuers: c.TokenIssuers(), Audience: c.TokenAudience(), KeysFile: c.OIDCKeys,
		Store: a.opts.Store, Now: a.opts.Now, Log: a.opts.Log,
	})
	if err != nil {
		return nil, err
	}
	return &Issuers{verifier, a}, nil
}

// Authenticate returns the identity in a valid token, if its user has a grant or a role. Otherwise every subject of
// an issuer could list the buckets, and nothing could revoke a token.
func (i *Issuers) Authenticate(ctx context.Context, token string) (oidc.Identity, error) {
	id, err := i.Verify(ctx, token)
	if err == nil {
		err = i.access.manager.Permissions().CheckHasGrant(id.User)
	}
	if err != nil {
		return oidc.Identity{}, err
	}
	return id, nil
}

// NewAccessKey issues an access key that expires with the token of id, or after ttl if that is sooner.
func (i *Issuers) NewAccessKey(ctx context.Context, id oidc.Identity, ttl time.Duration) (auth.AccessKey, auth.Token, error) {
	i.access.AwaitTokenSigningKey(ctx)
	now := i.access.opts.Now()
	if ttl = min(ttl, id.Expires.Sub(now)); ttl < time.Second {
		return auth.AccessKey{}, auth.Token{}, fmt.Errorf("%w, or does within a second", oidc.ErrExpired)
	}
	token, err := i.access.manager.NewTokenNeedingGrant(id.User, now, ttl)
	if err != nil {
		return auth.AccessKey{}, auth.Token{}, err
	}
	key, err := i.access.manager.DeriveAccessKey(token, now)
	return key, token, err
}
