package oidc

import (
	"crypto/rsa"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"

	"github.com/go-jose/go-jose/v4"

	"github.com/starling-db/starling/internal/base/textfile"
)

const (
	maxDocumentBytes = 1 << 20
	// maxKeys bounds the work for a token without a key ID, for which every key is tried.
	maxKeys    = 100
	minRSABits = 2048
)

// keySet is a JSON Web Key Set (JWKS).
type keySet struct {
	// issuer is not a standard member. It lets the file of --oidc-keys name the issuer of its keys.
	issuer  string
	keys    []jose.JSONWebKey
	skipped []skippedKey // at most maxKeys
	text    []byte
}

// skippedKey is a published key that cannot verify tokens.
type skippedKey struct {
	id, reason string
	// isDefective is false for a key with another purpose or algorithm.
	isDefective bool
}

func (k skippedKey) String() string {
	return fmt.Sprintf("the key %.64q was skipped, because %.200s", k.id, k.reason)
}

// parseKeySet skips the keys that cannot verify our algorithms, because issuers publish keys for other purposes too.
// A set without keys is valid: it withdraws them all.
func parseKeySet(raw []byte) (keySet, error) {
	text, err := textfile.Decode(raw)
	if err != nil {
		return keySet{}, err
	}
	var doc struct {
		Issuer string            `json:"issuer"`
		Keys   []json.RawMessage `json:"keys"`
	}
	if json.Unmarshal(text, &doc) != nil || doc.Keys == nil {
		return keySet{}, errors.New(`not a key set (JWKS): expected a JSON object with the array "keys"`)
	}
	set := keySet{issuer: doc.Issuer, text: text}
	for _, raw := range doc.Keys {
		if key, skipped := parseKey(raw); skipped == nil {
			set.keys = append(set.keys, key)
		} else if len(set.skipped) < maxKeys {
			set.skipped = append(set.skipped, *skipped)
		}
	}
	if len(set.keys) > maxKeys {
		return keySet{}, fmt.Errorf("the key set has %d keys (maximum %d)", len(set.keys), maxKeys)
	}
	return set, nil
}

// parseKey returns a key that verifies RS256 or ES256, or the reason why raw is none.
func parseKey(raw []byte) (key jose.JSONWebKey, _ *skippedKey) {
	var members map[string]any
	_ = json.Unmarshal(raw, &members) // anything but an object has no members, and so no type
	text := func(name string) string {
		value, _ := members[name].(string)
		return value
	}
	skip := func(isDefective bool, format string, args ...any) (jose.JSONWebKey, *skippedKey) {
		return jose.JSONWebKey{}, &skippedKey{text("kid"), fmt.Sprintf(format, args...), isDefective}
	}
	// go-jose rejects a key for a fault in any member, such as a certificate with a negative serial number, so it
	// gets only the members that we use.
	algorithm, used := "RS256", map[string]string{"kty": text("kty"), "kid": text("kid"), "n": text("n"), "e": text("e")}
	if text("kty") == "EC" && text("crv") == "P-256" {
		algorithm, used = "ES256", map[string]string{"kty": "EC", "kid": text("kid"), "crv": "P-256", "x": text("x"), "y": text("y")}
	}
	switch {
	case text("use") != "" && text("use") != "sig":
		return skip(false, "its use is %q", text("use"))
	case algorithm == "RS256" && text("kty") != "RSA", text("alg") != "" && text("alg") != algorithm:
		return skip(false, "it is not for RS256 or ES256")
	case text("d") != "":
		return skip(true, "it includes its private part")
	}
	raw, _ = json.Marshal(used) // never fails
	if err := key.UnmarshalJSON(raw); err != nil {
		return skip(true, "it is malformed: %v", err)
	}
	if public, ok := key.Key.(*rsa.PublicKey); ok && public.N.BitLen() < minRSABits {
		return skip(true, "it has %d bits (minimum %d)", public.N.BitLen(), minRSABits)
	}
	return key, nil
}

func (s keySet) checkNotEmpty() error {
	if len(s.keys) == 0 {
		return fmt.Errorf("there is no public key for RS256 (with at least %d bits) or ES256", minRSABits)
	}
	return nil
}

// log reports that the set has taken effect.
func (s keySet) log(log *slog.Logger, issuer string) {
	log.Info("loaded the keys that verify signed tokens", "issuer", issuer, "keys", len(s.keys))
	for _, key := range s.skipped {
		log.Info("a key cannot verify signed tokens", "issuer", issuer, "reason", key.String())
	}
}

func readDocument(r io.Reader) ([]byte, error) {
	text, err := io.ReadAll(io.LimitReader(r, maxDocumentBytes+1))
	if len(text) > maxDocumentBytes {
		return nil, fmt.Errorf("the document exceeds %d bytes", maxDocumentBytes)
	}
	return text, err
}
