package auth

import (
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/starling-db/starling/internal/peerpb"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// An administrator who creates a token for another user is an issuer of that token and of all its
// descendants. The administrator may have kept a copy, so these tokens must not outlast the
// administrator's own access.

// childClaims returns the claims of a token for user that is requested with the valid token parent.
func (p *accessListView) childClaims(user string, parent *parsedToken) *peerpb.TokenClaims {
	from := parent.claims
	claims := p.newClaims(user)
	parentID := hashTokenID(parent.id())
	claims.Ancestors = slices.Concat(from.GetAncestors(), parentID[:])
	claims.Issuers = from.GetIssuers()
	if user == from.GetUser() {
		// The parent's password may not have reached this node yet.
		claims.KnownHlc = from.GetKnownHlc()
		claims.ImportedPassword = from.GetImportedPassword()
		return claims
	}
	issuer := &peerpb.TokenIssuer{
		User: from.GetUser(), KnownHlc: new(from.GetKnownHlc()), ImportedPassword: from.GetImportedPassword(),
	}
	if !slices.ContainsFunc(claims.Issuers, func(i *peerpb.TokenIssuer) bool { return proto.Equal(i, issuer) }) {
		claims.Issuers = append(claims.Issuers, issuer)
	}
	return claims
}

// checkIssuers returns an error if an issuer of the token could no longer create it.
func (p *accessListView) checkIssuers(t *parsedToken) error {
	for _, issuer := range t.claims.GetIssuers() {
		name := issuer.GetUser()
		if !p.permissions.Allows(name, Requirement{Permission: pb.Right_RIGHT_ADMIN}) {
			return fmt.Errorf("the token was created by user %s, who no longer has the admin permission", name)
		}
		usedToken := issuer.KnownHlc != nil
		if usedToken && p.doc.passwords[name].invalidates(issuer.GetKnownHlc(), issuer.GetImportedPassword()) {
			return fmt.Errorf("the token was created with a token of user %s, whose password has since changed", name)
		}
	}
	return nil
}
