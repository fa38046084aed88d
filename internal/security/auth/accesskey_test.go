package auth

import (
	"crypto/rand"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/security/keyring"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// mustAccessKey returns an access key that is valid for an hour from noon.
func (m *Manager) mustAccessKey(t *testing.T, user, parent string) AccessKey {
	t.Helper()
	token, err := m.tryToken(user, parent)
	key, keyErr := m.DeriveAccessKey(token, noon)
	if err := errors.Join(err, keyErr); err != nil {
		t.Fatal(err)
	}
	found, err := m.LookUpAccessKey(key.ID, noon)
	if err != nil || found.Secret.Reveal() != key.Secret.Reveal() || found.Token.Reveal() != token.Text.Reveal() {
		t.Fatalf("the ID does not yield the issued secret and token: %v", err)
	}
	return key
}

func TestAlteredAccessKeyIDs(t *testing.T) {
	var clock causal.HLC
	m := newManagerWithKey(t, 1, &clock)
	key := m.mustAccessKey(t, "app", "")
	id := key.ID
	invalid := []string{
		id + "A", id + "\n", id + "=", id + strings.Repeat("A", 1<<20), key.Secret.Reveal(), key.Token.Reveal(),
		newManagerWithKey(t, 2, &clock).mustAccessKey(t, "app", "").ID,
	}
	for i := range id {
		invalid = append(invalid, id[:i])
		for c := range rune(128) {
			invalid = append(invalid, id[:i]+string(c)+id[i+1:])
		}
	}
	for _, text := range invalid {
		if _, err := m.LookUpAccessKey(text, noon); text != id && !errors.Is(err, errUnknownAccessKey) {
			t.Errorf("%.100q: got %v, want an unknown access key", text, err)
		}
	}
}

// TestAccessKeyFormat pins the derivation of the secret, because a change would invalidate all
// access keys in use. The expected values were computed independently from
// docs/internals/formats.md.
func TestAccessKeyFormat(t *testing.T) {
	const id = "SLK1BIBWC4DQBGVGH4TM2NW3LYDW"
	const want = "ae7db1833fbef9e80a9a832f60e8528c046c03f4ebbef8d9d9b45f4ea3c894dc"
	parsed, err := newAccessListView(&Document{keys: keyring.Ring{{}}}).parseAccessKeyID(id, noon)
	if err != nil {
		t.Fatal(err)
	}
	if got := parsed.keys.accessKey(id, parsed.payload).Secret.Reveal(); got != want {
		t.Errorf("the secret is %s, want %s", got, want)
	}
}

func TestLongestAccessKey(t *testing.T) {
	m, user, parent := newManagerWithKey(t, 1, new(causal.HLC)), strings.Repeat("u", 64), ""
	if err := m.SetPassword(user, dummyHash.encode()); err != nil {
		t.Fatal(err)
	}
	for range maxTokenAncestors + 1 {
		parent = m.mustAccessKey(t, user, parent).Token.Reveal()
	}
}

func TestAccessKeysEndWithTheirTokens(t *testing.T) {
	for _, event := range []string{"none", "new key", "expiry", "password", "rotation", "revocation", "parent"} {
		m, now := newManagerWithKey(t, 1, new(causal.HLC)), noon
		parent := m.mustToken(t, "admin", noon, time.Hour)
		key := m.mustAccessKey(t, "app", parent)
		var err error
		switch event {
		case "new key": // the old key is still in its grace period
			now, err = noon.Add(2*time.Minute), m.RotateKeys(noon, rand.Reader)
		case "expiry":
			now = noon.Add(time.Hour)
		case "password":
			err = m.SetPassword("app", dummyHash.encode())
		case "rotation":
			now, err = noon.Add(6*time.Minute), m.RotateKeys(noon, rand.Reader)
		case "revocation":
			err = m.RevokeToken(m.TokenID(key.Token.Reveal(), noon), true)
		case "parent":
			err = m.RevokeToken(m.TokenID(parent, noon), true)
		}
		if err != nil {
			t.Fatal(err)
		}
		found, err := m.LookUpAccessKey(key.ID, now)
		valid := event == "none" || event == "new key"
		if (err == nil) != valid || (found.Secret.Reveal() == key.Secret.Reveal()) != valid {
			t.Errorf("%s: got %v, want valid=%v", event, err, valid)
		}
	}
}

// Each revocation of a user removes the password, so concurrent ones leave a password conflict.
func TestExchangeWorksAfterConcurrentRevocations(t *testing.T) {
	var clock causal.HLC
	a, b := newManagerWithKey(t, 1, &clock), newManager(t, 2, &clock, nil)
	a.mustGrantOrRevoke(t, true, &pb.Grant{To: "oidc.app"})
	b.mustGrantOrRevoke(t, true, &pb.Grant{To: "oidc.app"})
	noError(t, a.Merge(b.EncodedDocument()))
	a.mustGrantOrRevoke(t, false, &pb.Grant{To: "oidc.app", Right: pb.Right_RIGHT_VIEW})
	token, err := a.NewTokenNeedingGrant("oidc.app", noon, time.Hour)
	noError(t, err)
	a.wantTokenUser(t, "after the new grant", token.Text.Reveal(), noon, "oidc.app")
}
