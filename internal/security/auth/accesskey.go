package auth

import (
	"crypto/hmac"
	"encoding/base32"
	"encoding/hex"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/starling-db/starling/internal/security/secret"
)

const (
	accessKeyIDPrefix = "SLK1"
	// maxAccessKeyIDLen exceeds the length of any valid access key ID, in bytes.
	maxAccessKeyIDLen = 1280
	// accessKeyTagBytes is the length of the tag, a truncated MAC at the end of an access key ID.
	// The tag shows which of the cluster's shared keys signed the ID, and lets a node reject a
	// made-up ID early. Knowing the tag grants no access.
	accessKeyTagBytes = 10
)

// accessKeyEncoding uses only letters and digits, because some AWS SDKs reject other characters in
// an access key ID.
var accessKeyEncoding = base32.StdEncoding.WithPadding(base32.NoPadding)

// errUnknownAccessKey omits the rejected ID from its message, because the user may have entered a
// secret in its place.
var errUnknownAccessKey = errors.New(
	"the access key ID was not issued by this cluster, or the cluster's keys have since been rotated")

// AccessKey is a bearer token converted to the ID and secret that AWS Signature Version 4 needs. It
// is valid exactly as long as the bearer token. Nodes do not store access keys, because they can
// derive Secret and Token from ID.
type AccessKey struct {
	// ID encodes the token's claims, such as the user and expiration time. It is not secret.
	ID string
	// Secret signs requests. Token is the bearer token with the same claims.
	Secret, Token secret.Text
}

func (k *macKeys) accessKeyTag(payload []byte) []byte {
	return computeMAC(k.accessKeyID, payload)[:accessKeyTagBytes]
}

// accessKey builds the AccessKey with the given ID. payload holds the encoded token claims.
func (k *macKeys) accessKey(id string, payload []byte) AccessKey {
	return AccessKey{
		ID:     id,
		Secret: secret.New(hex.EncodeToString(computeMAC(k.accessKeySecret, payload))),
		Token:  k.signToken(payload),
	}
}

// DeriveAccessKey returns the access key that is equivalent to a token of this cluster.
func (m *Manager) DeriveAccessKey(token Token, now time.Time) (AccessKey, error) {
	t, err := m.current.Load().parseToken(token.Text.Reveal(), now)
	if err != nil {
		return AccessKey{}, err
	}
	id := accessKeyEncoding.EncodeToString(slices.Concat(t.payload, t.keys.accessKeyTag(t.payload)))
	return t.keys.accessKey(accessKeyIDPrefix+id, t.payload), nil
}

// LookUpAccessKey returns the access key with the given ID, or the reason that it is invalid. An ID
// is public, so the caller must verify a signature with the key's Secret before it uses the Token.
func (m *Manager) LookUpAccessKey(id string, now time.Time) (AccessKey, error) {
	p := m.current.Load()
	t, err := p.parseAccessKeyID(id, now)
	if err != nil {
		return AccessKey{}, err
	}
	if err := p.checkValid(t, now); err != nil {
		return AccessKey{}, err
	}
	m.expiring.record(t, now, true)
	return t.keys.accessKey(id, t.payload), nil
}

// IsAccessKeyExpired reports whether id belongs to an access key of this cluster that has expired.
func (m *Manager) IsAccessKeyExpired(id string, now time.Time) bool {
	t, err := m.current.Load().parseAccessKeyID(id, now)
	return err == nil && t.isExpired(now)
}

// parseAccessKeyID verifies the tag of an access key ID and decodes its claims.
func (p *accessListView) parseAccessKeyID(id string, now time.Time) (*parsedToken, error) {
	encoded, ok := strings.CutPrefix(id, accessKeyIDPrefix)
	if !ok || len(id) > maxAccessKeyIDLen {
		return nil, errUnknownAccessKey
	}
	raw, err := accessKeyEncoding.DecodeString(encoded)
	// The round trip rejects line breaks and nonzero trailing bits, which the decoder ignores.
	if err != nil || len(raw) < accessKeyTagBytes || accessKeyEncoding.EncodeToString(raw) != encoded {
		return nil, errUnknownAccessKey
	}
	payload, tag := raw[:len(raw)-accessKeyTagBytes], raw[len(raw)-accessKeyTagBytes:]
	for _, keys := range p.acceptedKeys(now) {
		if hmac.Equal(keys.accessKeyTag(payload), tag) {
			return decodeClaims(payload, keys)
		}
	}
	return nil, errUnknownAccessKey
}
