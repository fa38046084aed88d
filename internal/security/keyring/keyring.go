// Package keyring schedules the rotation of a cluster's shared keys. Nodes learn of a new key at
// different times, so a key becomes active only after a propagation delay, and its predecessor
// remains valid for a grace period.
package keyring

import (
	"bytes"
	"cmp"
	"crypto/hkdf"
	"crypto/sha256"
	"io"
	"slices"
	"time"
)

const (
	// PropagationDelay is how long a new key stays inactive, so that it can reach all nodes first.
	PropagationDelay = time.Minute
	// SecretSize is the size of a secret in bytes.
	SecretSize = 32
	// maxKeys limits the size of a Ring. At one rotation per minute, it covers an hour.
	maxKeys = 64
)

// Key is an immutable shared secret.
type Key struct {
	CreatedMs int64 // Unix time in milliseconds
	Secret    [SecretSize]byte
}

// New generates a random key.
func New(now time.Time, random io.Reader) (Key, error) {
	k := Key{CreatedMs: now.UnixMilli()}
	_, err := io.ReadFull(random, k.Secret[:])
	return k, err
}

// Derive uses HKDF to derive a secret for one purpose. The result reveals nothing about the secrets
// for other purposes.
func (k Key) Derive(purpose string) []byte {
	secret, err := hkdf.Expand(sha256.New, k.Secret[:], purpose, SecretSize)
	if err != nil { // only possible for a much longer output
		panic(err)
	}
	return secret
}

func (k Key) activatesAt() time.Time { return time.UnixMilli(k.CreatedMs).Add(PropagationDelay) }

// Ring is a key ring: an immutable list of a cluster's keys, newest first.
type Ring []Key

// Union returns the union of r and keys, limited to the newest maxKeys. The result does not depend
// on the order in which rings are merged.
func (r Ring) Union(keys ...Key) Ring {
	all := append(slices.Clone(r), keys...)
	slices.SortFunc(all, func(a, b Key) int {
		return cmp.Or(cmp.Compare(b.CreatedMs, a.CreatedMs), bytes.Compare(a.Secret[:], b.Secret[:]))
	})
	all = slices.Compact(all)
	return all[:min(len(all), maxKeys)]
}

// Active returns the newest key whose propagation delay has passed, if there is one.
func (r Ring) Active(now time.Time) (Key, bool) {
	for _, k := range r {
		if !k.activatesAt().After(now) {
			return k, true
		}
	}
	return Key{}, false
}

// RotationInProgress reports whether the newest key is still propagating.
func (r Ring) RotationInProgress(now time.Time) bool {
	return len(r) > 0 && r[0].activatesAt().After(now)
}

// AcceptedKeys returns the keys to accept from other nodes: the active key, keys that are not
// active yet (because clocks differ), and keys that were replaced less than grace ago.
func (r Ring) AcceptedKeys(now time.Time, grace time.Duration) Ring {
	for i, k := range r {
		if !k.activatesAt().Add(grace).After(now) {
			return r[:i+1]
		}
	}
	return r
}

// KeyRequired reports whether nodes must reject messages that are not protected by a shared key.
// That is the case once the oldest key has been active for the grace period.
func (r Ring) KeyRequired(now time.Time, grace time.Duration) bool {
	return len(r) > 0 && !r[len(r)-1].activatesAt().Add(grace).After(now)
}
