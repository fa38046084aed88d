package auth

import (
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/internal/security/identity"
	"github.com/starling-db/starling/internal/security/secret"
)

// Password length limits, in bytes.
const (
	minPasswordLen = 12
	maxPasswordLen = 1024
)

// ErrPasswordLength is returned for a new password that is too short or too long.
var ErrPasswordLength = fmt.Errorf("the password must be %d to %d bytes long", minPasswordLen, maxPasswordLen)

// ErrInvalidUserName is returned for an invalid user name.
var ErrInvalidUserName = errors.New("invalid user name")

func validateUserName(name string) error {
	if err := identity.ValidateAnyUserName(name); err != nil {
		return fmt.Errorf("%w: %w", ErrInvalidUserName, err)
	}
	return nil
}

// passwordState is the replicated state of a user's password. It is immutable.
//
// It uses grantState to detect concurrent changes: each change revokes the old password and grants
// the new one. A password is therefore active only if the node that set it had seen all other
// changes. If a password is changed on both sides of a network partition, neither change wins. The
// user then has no valid password or tokens until the password is set again.
type passwordState struct {
	hash secret.Text // Argon2id hash (see hash.encode), or empty if the user has no password
	grantState
}

// lastChangeHLC returns when the password was last set or removed. Each such change is recorded as
// a revocation of the previous password.
func (p passwordState) lastChangeHLC() (last uint64) {
	for _, at := range p.revocations {
		last = max(last, at)
	}
	return last
}

// hasConflict reports whether the password was changed concurrently on different nodes.
func (p passwordState) hasConflict() bool { return p.grantedAt != 0 && !p.active() }

// importFingerprint identifies a password that was imported from a backup, and is 0 for any other.
// Imported passwords have no change time that could distinguish them. The fingerprint may be public,
// because it depends on the hash's secret salt.
func (p passwordState) importFingerprint() uint64 {
	if p.hash.Reveal() == "" || p.lastChangeHLC() != 0 {
		return 0
	}
	sum := sha256.Sum256([]byte(p.hash.Reveal()))
	return binary.BigEndian.Uint64(sum[:]) | 1
}

// invalidates reports whether p has replaced, or conflicts with, the password under which a token
// was issued. The arguments are that password's lastChangeHLC and importFingerprint.
func (p passwordState) invalidates(knownHLC, imported uint64) bool {
	if knownHLC < p.lastChangeHLC() || p.hasConflict() {
		return true
	}
	if imported == 0 {
		return false
	}
	current := p.importFingerprint()
	return current != 0 && current != imported
}

// merge returns the CRDT join of two states of the same user's password.
func (p passwordState) merge(o passwordState) passwordState {
	out := passwordState{p.hash, p.grantState.merge(o.grantState)}
	if p.grantedAt == 0 || o.grantedAt != 0 && o.hashWinsOver(p) {
		out.hash = o.hash
	}
	return out
}

// hashWinsOver reports whether a merge of p and o keeps p's hash. Passwords imported from different
// backups have equal (empty) version vectors, so the hash breaks ties to make replicas converge.
func (p passwordState) hashWinsOver(o passwordState) bool {
	if maps.Equal(p.revocationsSeenAtGrant, o.revocationsSeenAtGrant) {
		return p.hash.Reveal() > o.hash.Reveal()
	}
	return vectorGreater(p.revocationsSeenAtGrant, o.revocationsSeenAtGrant)
}

func mergePasswords(a, b map[string]passwordState) map[string]passwordState {
	out := make(map[string]passwordState, max(len(a), len(b)))
	maps.Copy(out, a)
	for user, p := range b {
		out[user] = out[user].merge(p)
	}
	return out
}

func passwordsToProto(passwords map[string]passwordState) (out []*peerpb.UserPassword) {
	for _, user := range slices.Sorted(maps.Keys(passwords)) {
		p := passwords[user]
		out = append(out, &peerpb.UserPassword{
			User: user, Hash: p.hash.Reveal(), ChangedHlc: uint64(p.grantedAt),
			Revoked: revocationsToProto(p.revocations), Seen: revocationsToProto(p.revocationsSeenAtGrant),
		})
	}
	return out
}

func passwordsFromProto(wire []*peerpb.UserPassword) (map[string]passwordState, error) {
	out := make(map[string]passwordState, len(wire))
	for _, w := range wire {
		revoked, err := revocationsFromProto(w.GetRevoked())
		seen, seenErr := revocationsFromProto(w.GetSeen())
		if err = errors.Join(err, seenErr); err != nil {
			return nil, err
		}
		out[w.GetUser()] = passwordState{secret.New(w.GetHash()),
			grantState{revocations: revoked, revocationsSeenAtGrant: seen, grantedAt: causal.HLC(w.GetChangedHlc())}}
	}
	return out, nil
}

// changedPassword returns the state that replaces old. An empty hash removes the password.
func (m *Manager) changedPassword(old passwordState, hash string) (passwordState, error) {
	at, err := m.opts.Clock.NowAfter(max(old.grantedAt, causal.HLC(old.lastChangeHLC())))
	if err != nil {
		return passwordState{}, err
	}
	revoked := old.revokedBy(m.opts.Self, at).revocations
	return passwordState{secret.New(hash), grantState{revocations: revoked, revocationsSeenAtGrant: revoked, grantedAt: at}}, nil
}

// SetPassword stores a user's password hash, or removes the password if hash is empty. It
// invalidates all of the user's tokens.
func (m *Manager) SetPassword(user, hash string) error {
	if err := validateUserName(user); err != nil {
		return err
	}
	return m.update(func(d *Document) (_ *Document, err error) {
		next := d.withEntries(d.entries)
		next.passwords = mergePasswords(d.passwords, nil)
		if next.passwords[user], err = m.changedPassword(d.passwords[user], hash); err != nil {
			return nil, err
		}
		if hash == "" {
			return next.withEncoding()
		}
		return next.withEncodingWithinLimit()
	})
}
