package auth

import (
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/internal/security/keyring"
	"github.com/starling-db/starling/internal/security/secret"
)

const (
	// TokenPrefix starts every token, so that people and secret scanners can recognize tokens.
	TokenPrefix = "slt1_"
	// maxTokenLen is the maximum length of a token, in bytes. Only the long name of a subject's user takes a token
	// beyond maxChildTokenLen, the limit for tokens that are created with another token. Release 0.8 accepts no more.
	maxTokenLen, maxChildTokenLen = 1024, 512
	// tokenKeyGracePeriod is how long a token remains valid after a key rotation has replaced the
	// shared key that signed it.
	tokenKeyGracePeriod = 5 * time.Minute
	// MaxTokenTTL is the maximum lifetime of a token.
	MaxTokenTTL = 366 * 24 * time.Hour
)

// Errors from issuing and verifying tokens.
var (
	ErrNoKeys          = errors.New("the nodes have not established the shared keys for tokens yet; try again in a moment")
	ErrInvalidTokenTTL = fmt.Errorf("the token lifetime must be between 1 second and %d days",
		MaxTokenTTL/(24*time.Hour))
	ErrTokenChainTooLong = errors.New("the token used for this request descends from too many other tokens " +
		"and cannot create another; log in again, or connect with a certificate")
	ErrInvalidParentToken = errors.New("the token used for this request is no longer valid")
	errUnknownToken       = errors.New(
		"the token was not issued by this cluster, or the cluster's keys have since been rotated")
	errTokenRevoked     = errors.New("the user's password or permissions have changed since the token was issued")
	ErrPasswordConflict = errors.New(
		"the user's password was changed on both sides of a network partition; set the password again or remove it (starling user password)")
)

// Token is a bearer token that authenticates a user.
type Token struct {
	Text    secret.Text
	Expires time.Time
	// ID identifies the token in revocations and in the audit log. It is not secret.
	ID string
}

// tokenEncoding is strict so that a token has only one encoding and an altered token is invalid.
var tokenEncoding = base64.RawURLEncoding.Strict()

// macKeys holds three HMAC keys that are derived from one shared key. They sign a token's claims to
// produce the bearer token, the access key ID and the access key secret (see [AccessKey]). The keys
// differ so that knowing one result, such as the public ID, does not reveal the others.
type macKeys struct{ token, accessKeyID, accessKeySecret []byte }

// deriveTokenKeys derives the HMAC keys for tokens from each shared key.
func deriveTokenKeys(keys keyring.Ring) []*macKeys {
	derived := make([]*macKeys, len(keys))
	for i, k := range keys {
		derived[i] = &macKeys{k.Derive("logins"), k.Derive("access key IDs"), k.Derive("access key secrets")}
	}
	return derived
}

// acceptedKeys returns the HMAC keys that rotation has not yet retired.
func (p *accessListView) acceptedKeys(now time.Time) []*macKeys {
	return p.tokenKeys[:len(p.doc.keys.AcceptedKeys(now, tokenKeyGracePeriod))]
}

// signToken returns the text of a bearer token: payload (the encoded claims) followed by its MAC.
func (k *macKeys) signToken(payload []byte) secret.Text {
	return secret.New(TokenPrefix + tokenEncoding.EncodeToString(slices.Concat(payload, computeMAC(k.token, payload))))
}

func computeMAC(key, claims []byte) []byte {
	h := hmac.New(sha256.New, key)
	_, _ = h.Write(claims) // never fails
	return h.Sum(nil)
}

// NewToken issues a token for user that expires after ttl. issuer is the caller, who has
// authenticated with a certificate. A token for another user is valid only while issuer has the
// admin permission.
func (m *Manager) NewToken(user, issuer string, now time.Time, ttl time.Duration) (Token, error) {
	p := m.current.Load()
	claims := p.newClaims(user)
	if issuer != user && issuer != AdminUser {
		claims.Issuers = []*peerpb.TokenIssuer{{User: issuer}}
	}
	return p.issueToken(claims, now, ttl)
}

// NewTokenNeedingGrant issues a token that is valid only while its user has a grant or a role. The user's password
// has no effect on it.
func (m *Manager) NewTokenNeedingGrant(user string, now time.Time, ttl time.Duration) (Token, error) {
	p := m.current.Load()
	claims := p.newClaims(user)
	claims.NeedsGrant = true
	return p.issueToken(claims, now, ttl)
}

// NewChildToken is like NewToken for a caller who has authenticated with the token parent. Revoking
// parent, or changing its user's password, also invalidates the new token. The caller must ensure
// that the new token does not outlive parent, because parent's revocation is dropped after parent
// expires.
func (m *Manager) NewChildToken(user, parent string, now time.Time, ttl time.Duration) (Token, error) {
	p := m.current.Load()
	t, err := p.parseToken(parent, now)
	if err == nil {
		err = p.checkValid(t, now)
	}
	if err != nil {
		return Token{}, fmt.Errorf("%w: %w", ErrInvalidParentToken, err)
	}
	if len(t.claims.GetAncestors()) >= maxTokenAncestors*tokenIDHashBytes {
		return Token{}, ErrTokenChainTooLong
	}
	return p.issueToken(p.childClaims(user, t), now, ttl)
}

// newClaims returns claims that are bound to the current version of the user's password. Any later
// password change invalidates them.
func (p *accessListView) newClaims(user string) *peerpb.TokenClaims {
	password := p.doc.passwords[user]
	return &peerpb.TokenClaims{
		User: user, KnownHlc: password.lastChangeHLC(), ImportedPassword: password.importFingerprint(),
	}
}

// issueToken adds an expiration time and a nonce to claims, and signs them.
func (p *accessListView) issueToken(claims *peerpb.TokenClaims, now time.Time, ttl time.Duration) (Token, error) {
	user := claims.GetUser()
	if err := validateUserName(user); err != nil {
		return Token{}, err
	}
	switch {
	case ttl < time.Second || ttl > MaxTokenTTL:
		return Token{}, ErrInvalidTokenTTL
	case len(p.tokenKeys) == 0:
		return Token{}, ErrNoKeys
	case p.doc.passwords[user].hasConflict() && !claims.GetNeedsGrant():
		return Token{}, fmt.Errorf("user %s: %w", user, ErrPasswordConflict)
	}
	keyIndex := 0 // a cluster's first key is used without waiting for propagation
	if key, ok := p.doc.keys.Active(now); ok {
		keyIndex = slices.Index(p.doc.keys, key)
	}
	var nonce [8]byte
	_, _ = rand.Read(nonce[:]) // never fails
	claims.Nonce = binary.BigEndian.Uint64(nonce[:])
	claims.ExpiresMs = now.Add(ttl).UnixMilli()
	payload, err := proto.Marshal(claims)
	if err != nil {
		return Token{}, err
	}
	t := parsedToken{claims, payload, p.tokenKeys[keyIndex]}
	text := t.keys.signToken(payload)
	if len(claims.GetAncestors()) > 0 && len(text.Reveal()) > maxChildTokenLen {
		return Token{}, ErrTokenChainTooLong
	}
	return Token{text, time.UnixMilli(claims.GetExpiresMs()), t.id()}, nil
}

// TokenExpiry returns the expiration time of a token that VerifyToken has accepted.
func TokenExpiry(text string) time.Time {
	var claims peerpb.TokenClaims
	raw, err := tokenEncoding.DecodeString(strings.TrimPrefix(text, TokenPrefix))
	if err != nil || len(raw) < sha256.Size || proto.Unmarshal(raw[:len(raw)-sha256.Size], &claims) != nil {
		return time.Time{}
	}
	return time.UnixMilli(claims.GetExpiresMs())
}

// parsedToken is a token that this cluster issued. It may be expired or revoked.
type parsedToken struct {
	claims  *peerpb.TokenClaims
	payload []byte   // the encoded claims
	keys    *macKeys // the keys that authenticate the claims
}

func (t *parsedToken) id() string {
	sum := sha256.Sum256(t.payload)
	return tokenID{t.claims.GetExpiresMs(), [8]byte(sum[:8]), t.claims.GetUser()}.String()
}

func (t *parsedToken) isExpired(now time.Time) bool {
	return !now.Before(time.UnixMilli(t.claims.GetExpiresMs()))
}

// parseToken verifies a token's MAC and decodes its claims.
func (p *accessListView) parseToken(text string, now time.Time) (*parsedToken, error) {
	encoded, ok := strings.CutPrefix(text, TokenPrefix)
	// Reject line breaks explicitly, because the base64 decoder silently skips them.
	if !ok || len(text) > maxTokenLen || strings.ContainsAny(encoded, "\r\n") {
		return nil, errUnknownToken
	}
	raw, err := tokenEncoding.DecodeString(encoded)
	if err != nil || len(raw) < sha256.Size {
		return nil, errUnknownToken
	}
	payload, mac := raw[:len(raw)-sha256.Size], raw[len(raw)-sha256.Size:]
	for _, keys := range p.acceptedKeys(now) {
		if hmac.Equal(computeMAC(keys.token, payload), mac) {
			return decodeClaims(payload, keys)
		}
	}
	return nil, errUnknownToken
}

// decodeClaims decodes a payload that the caller has authenticated with keys.
func decodeClaims(payload []byte, keys *macKeys) (*parsedToken, error) {
	claims := new(peerpb.TokenClaims)
	if proto.Unmarshal(payload, claims) != nil || len(claims.GetAncestors())%tokenIDHashBytes != 0 {
		return nil, errUnknownToken
	}
	return &parsedToken{claims, payload, keys}, nil
}

// TokenID returns the ID of a token, even an expired or revoked one. It returns "" if text is not a
// token of this cluster.
func (m *Manager) TokenID(text string, now time.Time) string {
	t, err := m.current.Load().parseToken(text, now)
	if err != nil {
		return ""
	}
	return t.id()
}

// VerifyToken returns the user that a token authenticates, or the reason that it is invalid.
func (m *Manager) VerifyToken(text string, now time.Time) (user string, err error) {
	p := m.current.Load()
	t, err := p.parseToken(text, now)
	if err != nil {
		return "", err
	}
	if err := p.checkValid(t, now); err != nil {
		return "", err
	}
	m.expiring.record(t, now, false)
	return t.claims.GetUser(), nil
}

// checkValid returns an error if a token has expired or was invalidated.
func (p *accessListView) checkValid(t *parsedToken, now time.Time) error {
	switch user := t.claims.GetUser(); {
	case t.isExpired(now):
		return fmt.Errorf("the token expired at %s", time.UnixMilli(t.claims.GetExpiresMs()).UTC().Format(time.RFC3339))
	case t.claims.GetNeedsGrant():
		// The token stands for a JWT, which a new grant revives. If it stayed invalid, an AWS SDK would fail until
		// the key's expiry, because a refusal does not make it repeat the exchange.
		if err := p.permissions.CheckHasGrant(user); err != nil {
			return err
		}
	case p.doc.passwords[user].invalidates(t.claims.GetKnownHlc(), t.claims.GetImportedPassword()):
		return errTokenRevoked
	}
	if err := p.checkIssuers(t); err != nil {
		return err
	}
	return p.checkNotRevoked(t)
}
