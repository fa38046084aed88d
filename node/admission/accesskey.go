package admission

import (
	"context"
	"errors"

	"github.com/starling-db/starling/internal/security/auth"
	"github.com/starling-db/starling/internal/security/tlsconn"
)

// dynamoDBAuditTarget is the value of the audit log's "target" field when an access key or a
// request signature is rejected. Signed requests arrive through the DynamoDB API.
const dynamoDBAuditTarget = "DynamoDB"

// LookUpAccessKey returns the valid access key with the given ID. If there is none, or the connection
// does not use TLS, it records a denial and returns an UNAUTHENTICATED error.
func (g *Gate) LookUpAccessKey(ctx context.Context, id string) (auth.AccessKey, error) {
	reason := "requires TLS for requests with an access key; " +
		"use an https:// endpoint and trust the cluster's ca.crt (AWS_CA_BUNDLE)"
	if c := tlsconn.FromContext(ctx); c != nil && c.UsesTLS {
		key, err := g.opts.Access.LookUpAccessKey(id)
		if err == nil {
			return key, nil
		}
		if reason = "rejected the access key: " + err.Error(); !errors.Is(err, auth.ErrNoGrant) {
			reason += "; request a new access key (starling user key)"
		}
	}
	err := g.unauthenticatedError(reason)
	g.recordDenial(ctx, dynamoDBAuditTarget, err)
	return auth.AccessKey{}, err
}

// AccessKeyUser returns the user that a key belongs to, or "" if the key is no longer valid.
func (g *Gate) AccessKeyUser(key auth.AccessKey) string {
	user, _ := g.opts.Access.VerifyToken(key.Token.Reveal())
	return user
}

// RecordBadSignature counts and logs the denial of a request whose signature is missing or invalid.
func (g *Gate) RecordBadSignature(ctx context.Context, cause error) {
	g.recordDenial(ctx, dynamoDBAuditTarget, cause)
}
