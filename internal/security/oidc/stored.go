package oidc

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
)

const (
	metaKey       = "access/issuer-keys"
	storedVersion = 1
)

// Store is the node's storage for named records. Writes are durable when they return.
type Store interface {
	Meta(name string) ([]byte, error)
	SetMeta(name string, value []byte) error
}

// storedKeys is the record of the last key sets that were fetched.
type storedKeys struct {
	Version int               `json:"version"`
	Sets    map[string][]byte `json:"sets"` // each issuer's JWKS, as it was received
}

// loadStoredKeys returns an entry for each listed issuer. It ignores a record that it cannot parse, because the
// next fetch replaces that.
func (v *Verifier) loadStoredKeys() (map[string]keySet, error) {
	var stored storedKeys
	if v.opts.KeysFile == "" {
		raw, err := v.opts.Store.Meta(metaKey)
		if err != nil {
			return nil, fmt.Errorf("failed to read the stored keys of token issuers: %w", err)
		}
		if json.Unmarshal(raw, &stored) != nil || stored.Version != storedVersion {
			stored.Sets = nil
		}
	}
	keysByIssuer := map[string]keySet{}
	for issuer := range v.opts.Issuers {
		keysByIssuer[issuer], _ = parseKeySet(stored.Sets[issuer])
	}
	return keysByIssuer, nil
}

// setIssuerKeys puts an issuer's keys into effect, and stores them. They take effect even if the Store fails, so
// that a full disk does not keep a withdrawn key alive.
func (v *Verifier) setIssuerKeys(issuer string, set keySet) error {
	v.updating <- struct{}{}
	defer func() { <-v.updating }()
	keysByIssuer := v.trust.Load().keysByIssuer
	if !bytes.Equal(keysByIssuer[issuer].text, set.text) {
		keysByIssuer = maps.Clone(keysByIssuer)
		keysByIssuer[issuer] = set
		v.trust.Store(&trust{keysByIssuer: keysByIssuer})
		set.log(v.opts.Log, issuer)
	}
	stored := storedKeys{Version: storedVersion, Sets: map[string][]byte{}}
	for name, set := range keysByIssuer {
		stored.Sets[name] = set.text
	}
	raw, err := json.Marshal(stored)
	if err == nil {
		err = v.opts.Store.SetMeta(metaKey, raw)
	}
	if err != nil {
		return fmt.Errorf("failed to store the keys: %w", err)
	}
	return nil
}
