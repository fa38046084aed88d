package oidc

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rsa"
	"encoding/json"
	"errors"
	"fmt"
	"io"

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
	issuer string
	keys   []jose.JSONWebKey
	text   []byte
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
		var key jose.JSONWebKey
		if key.UnmarshalJSON(raw) == nil && isUsable(key) {
			set.keys = append(set.keys, key)
		}
	}
	if len(set.keys) > maxKeys {
		return keySet{}, fmt.Errorf("the key set has %d keys (maximum %d)", len(set.keys), maxKeys)
	}
	return set, nil
}

func isUsable(key jose.JSONWebKey) bool {
	allows := func(algorithm jose.SignatureAlgorithm) bool {
		return (key.Use == "" || key.Use == "sig") && (key.Algorithm == "" || key.Algorithm == string(algorithm))
	}
	switch public := key.Key.(type) {
	case *rsa.PublicKey:
		return allows(jose.RS256) && public.N.BitLen() >= minRSABits
	case *ecdsa.PublicKey:
		return allows(jose.ES256) && public.Curve == elliptic.P256()
	}
	return false
}

func readDocument(r io.Reader) ([]byte, error) {
	text, err := io.ReadAll(io.LimitReader(r, maxDocumentBytes+1))
	if len(text) > maxDocumentBytes {
		return nil, fmt.Errorf("the document exceeds %d bytes", maxDocumentBytes)
	}
	return text, err
}
