package auth

import (
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
)

const (
	// maxRevokedTokens limits the list of revoked bearer tokens. To leave space for administrators,
	// a revocation by any other user fails once the list is half full, or once it holds
	// maxRevokedTokensPerUser tokens of the same user. Merging another node's list ignores these
	// limits, because a merge must not lose a revocation.
	maxRevokedTokens        = 10_000
	maxRevokedTokensPerUser = 100
	// revocationRetention is how long a revocation is kept after the token has expired. It far
	// exceeds the clock offset that nodes tolerate.
	revocationRetention = time.Hour
	// maxTokenAncestors limits the number of ancestors that a token lists, so that the token fits
	// in maxChildTokenLen. If a caller authenticates with token A to create token B, then A and all of
	// A's ancestors are ancestors of B.
	maxTokenAncestors = 16
)

// Errors from revoking tokens.
var (
	// ErrInvalidTokenID means that the input does not identify a token. The message omits the input, which
	// may be a mistyped secret.
	ErrInvalidTokenID = errors.New("the argument is not a token ID, a token or an access key ID of this cluster; " +
		"check that it was copied completely")
	ErrRevokeNeedsAdmin = errors.New(
		"revoking a token ID, an access key ID or an invalid token requires the admin permission")
	ErrTooManyRevocations = errors.New("too many unexpired tokens have been revoked individually; " +
		"change or remove the user's password to invalidate all of the user's tokens (starling user password)")
)

// tokenID is the public identifier of a bearer token. It is computed from the token's claims, so
// tokens issued by older releases have an ID too. Nodes do not store tokens, so the ID includes the
// user and the expiration time. A node needs these to count revocations per user and to drop the
// revocations of expired tokens.
type tokenID struct {
	expiresMs  int64
	claimsHash [8]byte
	user       string
}

// String formats the ID as "HEX@user". HEX encodes the expiration time (6 bytes), the claims hash
// (8 bytes) and a checksum (2 bytes). Without the checksum, revoking a mistyped ID would succeed
// and leave the intended token valid.
func (id tokenID) String() string {
	raw := append(binary.BigEndian.AppendUint64(nil, uint64(id.expiresMs))[2:], id.claimsHash[:]...)
	checksum := sha256.Sum256(slices.Concat(raw, []byte(id.user)))
	return hex.EncodeToString(append(raw, checksum[:2]...)) + "@" + id.user
}

// parseTokenID is the inverse of tokenID.String.
func parseTokenID(text string) (id tokenID, ok bool) {
	digits, user, _ := strings.Cut(text, "@")
	if len(digits) != 32 || validateUserName(user) != nil {
		return tokenID{}, false
	}
	raw, err := hex.DecodeString(digits)
	if err != nil {
		return tokenID{}, false
	}
	id = tokenID{int64(binary.BigEndian.Uint64(raw) >> 16), [8]byte(raw[6:14]), user}
	return id, id.String() == text
}

// IsTokenID reports whether text is a well-formed token ID, and therefore not a secret.
func IsTokenID(text string) bool {
	_, ok := parseTokenID(text)
	return ok
}

// tokenIDHash is a short hash of a token ID. A bearer token contains such a hash for each of its
// ancestors: the token that was used to create it, the token used to create that one, and so on.
type tokenIDHash [tokenIDHashBytes]byte

const tokenIDHashBytes = 12

func hashTokenID(id string) tokenIDHash {
	sum := sha256.Sum256([]byte(id))
	return tokenIDHash(sum[:tokenIDHashBytes])
}

// checkNotRevoked returns an error if the token or one of its ancestors was revoked.
func (p *accessListView) checkNotRevoked(t *parsedToken) error {
	if len(p.revokedTokens) == 0 {
		return nil
	}
	id := t.id()
	if p.revokedTokens[hashTokenID(id)] {
		return fmt.Errorf("token %s was revoked", id)
	}
	for ancestor := range slices.Chunk(t.claims.GetAncestors(), tokenIDHashBytes) {
		if p.revokedTokens[tokenIDHash(ancestor)] {
			return fmt.Errorf("token %s was created with a token that has since been revoked", id)
		}
	}
	return nil
}

// ResolveTokenID returns the ID of the bearer token that a caller asks to revoke. text is a token,
// a token ID or an access key ID of this cluster. Any other text yields ErrInvalidTokenID.
//
// An administrator may use any of these forms. Other users must pass the token itself, because IDs
// are public. The token must be valid, or already revoked (so that a retry succeeds). Otherwise,
// the holder of an invalid token could revoke the tokens created with it, which may belong to other
// users. A request that breaks these rules fails with ErrRevokeNeedsAdmin.
func (m *Manager) ResolveTokenID(text string, byAdmin bool, now time.Time) (string, error) {
	if t, err := m.current.Load().parseAccessKeyID(text, now); err == nil {
		text = t.id()
	}
	if id, ok := parseTokenID(text); ok && id.expiresMs <= now.Add(MaxTokenTTL+revocationRetention).UnixMilli() {
		if !byAdmin {
			return "", ErrRevokeNeedsAdmin
		}
		return text, nil
	}
	id := m.TokenID(text, now)
	if id == "" {
		return "", ErrInvalidTokenID
	}
	if !byAdmin && !m.current.Load().revokedTokens[hashTokenID(id)] {
		if _, err := m.VerifyToken(text, now); err != nil {
			return "", fmt.Errorf("%w: %w", ErrRevokeNeedsAdmin, err)
		}
	}
	return id, nil
}

// RevokeToken invalidates the bearer token whose ID is text, and all tokens that were created with
// it, directly or indirectly. It is idempotent. byAdmin raises the limit on stored revocations (see
// maxRevokedTokens).
func (m *Manager) RevokeToken(text string, byAdmin bool) error {
	id, ok := parseTokenID(text)
	if !ok {
		return ErrInvalidTokenID
	}
	return m.update(func(d *Document) (*Document, error) {
		if slices.Contains(d.revokedTokens, text) || id.expiresMs < m.revocationCutoffMs {
			return d, nil
		}
		if !d.hasCapacityToRevoke(id.user, byAdmin) {
			return nil, ErrTooManyRevocations
		}
		next := *d
		next.revokedTokens = sortedUnion(d.revokedTokens, []string{text})
		return next.withEncoding()
	})
}

func (d *Document) hasCapacityToRevoke(user string, byAdmin bool) bool {
	if byAdmin {
		return len(d.revokedTokens) < maxRevokedTokens
	}
	own := 0
	for _, id := range d.revokedTokens {
		if _, owner, _ := strings.Cut(id, "@"); owner == user {
			own++
		}
	}
	return own < maxRevokedTokensPerUser && len(d.revokedTokens) < maxRevokedTokens/2
}

// DropExpiredRevocations removes the revocations of tokens that expired at least
// revocationRetention ago, and keeps later merges from adding them again.
//
// A node whose clock jumps ahead drops revocations too early. The cutoff time is therefore neither
// replicated nor persisted: once the clock is corrected, the node merges the revocations back from
// its peers.
func (m *Manager) DropExpiredRevocations(now time.Time) error {
	return m.update(func(d *Document) (*Document, error) {
		// Rounding down to the minute makes all nodes drop a revocation at about the same time.
		m.revocationCutoffMs = now.Add(-revocationRetention).Truncate(time.Minute).UnixMilli()
		return d.withoutRevocationsBefore(m.revocationCutoffMs)
	})
}

// withoutRevocationsBefore returns d without the revocations of tokens that expire before cutoffMs.
// If there is nothing to remove, it returns d itself.
func (d *Document) withoutRevocationsBefore(cutoffMs int64) (*Document, error) {
	// IDs start with the expiration time in fixed-width hex, so the list is in expiration order.
	expired, _ := slices.BinarySearch(d.revokedTokens, fmt.Sprintf("%012x", cutoffMs))
	if expired == 0 {
		return d, nil
	}
	next := *d
	next.revokedTokens = d.revokedTokens[expired:]
	return next.withEncoding()
}

func sortedUnion(a, b []string) []string {
	all := slices.Concat(a, b)
	slices.Sort(all)
	return slices.Compact(all)
}
