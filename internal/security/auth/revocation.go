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
	// maxRevokedTokens limits the list of revoked tokens. Users without the admin permission can
	// together fill only half of the list, and can revoke only maxRevokedTokensPerUser tokens per
	// user. Space therefore remains for an administrator's revocations. Merging another node's list
	// ignores both limits, because a merge must not lose a revocation.
	maxRevokedTokens        = 10_000
	maxRevokedTokensPerUser = 100
	// revocationRetention is how long a revocation is kept after the token has expired. It far
	// exceeds the clock offset that nodes tolerate.
	revocationRetention = time.Hour
	// maxTokenAncestors limits the number of ancestors that a token lists, so that the token fits
	// in maxTokenLen. If a caller authenticates with token A to create token B, then A and all of
	// A's ancestors are ancestors of B.
	maxTokenAncestors = 16
)

// Errors from revoking tokens.
var (
	// ErrTokenID does not repeat the input, which may be a mistyped secret.
	ErrTokenID = errors.New("the argument is not a token ID, a token or an access key ID of this cluster; " +
		"check that it was copied completely")
	ErrRevokeNeedsAdmin = errors.New(
		"revoking a token ID, an access key ID or an invalid token requires the admin permission")
	ErrTooManyRevocations = errors.New("too many unexpired tokens have been revoked individually; " +
		"change or remove the user's password to invalidate all of the user's tokens (starling user password)")
)

// tokenID is the public identifier of a token. It is derived from the claims, so tokens of older
// releases have an ID too. It contains the user and the expiration time, so a node can count
// and expire revocations without a record of the token.
type tokenID struct {
	expiresMs  int64
	claimsHash [8]byte
	user       string
}

// String returns hex(expiration(6) ‖ claims hash(8) ‖ checksum(2)) "@" user. The checksum keeps a
// mistyped ID from being revoked in place of the intended one.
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

// tokenRef is a short hash of a token ID. A token lists its ancestors in this form.
type tokenRef [tokenRefBytes]byte

const tokenRefBytes = 12

func refOf(id string) tokenRef {
	sum := sha256.Sum256([]byte(id))
	return tokenRef(sum[:tokenRefBytes])
}

// checkNotRevoked returns an error if the token or one of its ancestors was revoked.
func (p *snapshot) checkNotRevoked(t *parsedToken) error {
	if len(p.revokedTokens) == 0 {
		return nil
	}
	id := t.id()
	if p.revokedTokens[refOf(id)] {
		return fmt.Errorf("token %s was revoked", id)
	}
	for ancestor := range slices.Chunk(t.claims.GetAncestors(), tokenRefBytes) {
		if p.revokedTokens[tokenRef(ancestor)] {
			return fmt.Errorf("token %s was created with a token that has since been revoked", id)
		}
	}
	return nil
}

// ResolveTokenID returns the ID of the token that a caller asks to revoke. An administrator may
// pass an ID or any token of this cluster. Other users must pass a valid token, or a revoked one so
// that a retry succeeds; an invalid token yields ErrRevokeNeedsAdmin, because its descendants may
// belong to other users. An access key ID is public, so it is treated like a token ID. Any other
// text yields ErrTokenID.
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
		return "", ErrTokenID
	}
	if !byAdmin && !m.current.Load().revokedTokens[refOf(id)] {
		if _, err := m.VerifyToken(text, now); err != nil {
			return "", fmt.Errorf("%w: %w", ErrRevokeNeedsAdmin, err)
		}
	}
	return id, nil
}

// RevokeToken invalidates the token with the given ID and all tokens that descend from it. byAdmin
// selects the higher limit on stored revocations. RevokeToken is idempotent. All members must
// support revocations, because older releases drop them.
func (m *Manager) RevokeToken(text string, byAdmin bool) error {
	id, ok := parseTokenID(text)
	if !ok {
		return ErrTokenID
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
		if strings.HasSuffix(id, "@"+user) {
			own++
		}
	}
	return own < maxRevokedTokensPerUser && len(d.revokedTokens) < maxRevokedTokens/2
}

// DropExpiredRevocations removes the revocations of tokens that expired at least
// revocationRetention ago, and keeps later merges from adding them again. The cutoff is local and
// not persisted, so a node whose clock jumped ahead regains the revocations from its peers.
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
