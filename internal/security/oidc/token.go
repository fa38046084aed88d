package oidc

import (
	"encoding/base64"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/json"
	"github.com/go-jose/go-jose/v4/jwt"

	"github.com/starling-db/starling/internal/security/identity"
)

const (
	// maxTokenBytes is half of what the client port allows for all headers of a call.
	maxTokenBytes = 8 << 10
	// issuerClockLead is how far an issuer's clock may be ahead. A token is valid from the moment of its issue, so
	// a fresh one would otherwise be refused now and then. There is no such allowance for an expired token.
	issuerClockLead = 5 * time.Second
)

// Errors from verifying a token.
var (
	// ErrNotJWT means that the text does not have the form of a JWT.
	ErrNotJWT = errors.New("the token is not a JWT")
	// ErrForeign means that the token is not meant for this cluster. Proxies add such tokens to requests, so the
	// caller may still authenticate in another way.
	ErrForeign = errors.New("the token is not for this cluster")
	// ErrExpired means that the token was valid, but no longer is.
	ErrExpired = errors.New("the token expired")
	// ErrNoKeys means that this node has never had the issuer's keys. The token may be valid on other nodes.
	ErrNoKeys = errors.New("the node has not obtained the keys of the token's issuer yet; starling doctor shows why")

	errUnknownKey = errors.New("none of the issuer's keys that this node knows has signed the token; " +
		"if the key is new, try again in 30 seconds")
)

// Identity is what a verified token says about its bearer.
type Identity struct {
	// User starts with "k8s" or "oidc", so it cannot be admin or a role.
	User    string
	Expires time.Time

	notBefore time.Time
}

// checkTime returns an error if the token is not valid at now.
func (id Identity) checkTime(now time.Time) error {
	switch {
	case !now.Before(id.Expires):
		return fmt.Errorf("%w at %s", ErrExpired, id.Expires.UTC().Format(time.RFC3339))
	case now.Add(issuerClockLead).Before(id.notBefore):
		return fmt.Errorf("the token is not valid before %s", id.notBefore.UTC().Format(time.RFC3339))
	}
	return nil
}

// addressee holds the claims that say whether a token is meant for this cluster.
type addressee struct {
	Issuer   string       `json:"iss"`
	Audience jwt.Audience `json:"aud"`
}

// readAddressee reads a token without verifying it. It accepts every algorithm and size, because another service's
// token need not meet our rules to be ignored.
func readAddressee(text string) (a addressee, _ error) {
	if strings.Count(text, ".") != 2 {
		return a, ErrNotJWT
	}
	payload, err := base64.RawURLEncoding.DecodeString(strings.Split(text, ".")[1])
	if err != nil || json.Unmarshal(payload, &a) != nil {
		return a, ErrNotJWT
	}
	return a, nil
}

// IsJWT reports whether text has the form of a JWT.
func IsJWT(text string) bool {
	_, err := readAddressee(text)
	return err == nil
}

// verify checks a token's signature with the keys of the issuer that has the given label, and returns its identity.
// It checks neither the addressee nor the time.
func verify(text string, set keySet, label string) (Identity, error) {
	if len(text) > maxTokenBytes {
		return Identity{}, fmt.Errorf("the token is too large: %d bytes (maximum %d)", len(text), maxTokenBytes)
	}
	signed, err := jose.ParseSignedCompact(text, []jose.SignatureAlgorithm{jose.RS256, jose.ES256})
	if wrong, ok := errors.AsType[*jose.ErrUnexpectedSignatureAlgorithm](err); ok {
		return Identity{}, fmt.Errorf("the token's algorithm is %.16q, but must be RS256 or ES256", string(wrong.Got))
	} else if err != nil {
		return Identity{}, errors.New("the token's header or signature is malformed")
	}
	keyID := signed.Signatures[0].Header.KeyID
	for _, key := range set.keys {
		if keyID != "" && key.KeyID != "" && key.KeyID != keyID {
			continue
		}
		if payload, err := signed.Verify(key.Key); err == nil {
			return readIdentity(payload, label)
		}
	}
	for _, key := range set.skipped {
		if key.id == keyID {
			return Identity{}, fmt.Errorf("%w; %s", errUnknownKey, key)
		}
	}
	return Identity{}, errUnknownKey
}

func readIdentity(payload []byte, label string) (Identity, error) {
	var claims jwt.Claims
	if json.Unmarshal(payload, &claims) != nil {
		return Identity{}, errors.New("a standard claim of the token has the wrong type")
	}
	if claims.Expiry == nil {
		return Identity{}, errors.New("the token has no expiration time")
	}
	user, err := identity.SubjectUser(label, claims.Subject)
	return Identity{User: user, Expires: claims.Expiry.Time(), notBefore: claims.NotBefore.Time()}, err
}
