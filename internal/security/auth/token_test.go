package auth

import (
	"crypto/rand"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/security/keyring"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// noon is when these tests begin.
var noon = time.Date(2026, 5, 1, 12, 0, 0, 0, time.UTC)

// newManagerWithKey returns a Manager with an active signing key.
func newManagerWithKey(t *testing.T, self byte, clock *causal.HLC) *Manager {
	t.Helper()
	m := newManager(t, self, clock, nil)
	if err := m.RotateKeys(noon.Add(-time.Hour), rand.Reader); err != nil {
		t.Fatal(err)
	}
	return m
}

func (m *Manager) mustToken(t *testing.T, user string, now time.Time, ttl time.Duration) string {
	t.Helper()
	token, err := m.NewToken(user, AdminUser, now, ttl)
	if err != nil {
		t.Fatal(err)
	}
	return token.Text.Reveal()
}

// wantTokenUser checks that a token authenticates the user want, or is rejected if want is empty.
func (m *Manager) wantTokenUser(t *testing.T, what, token string, now time.Time, want string) {
	t.Helper()
	if got, err := m.VerifyToken(token, now); got != want || (err == nil) != (want != "") {
		t.Errorf("%s: got user %q, %v; want %q", what, got, err, want)
	}
}

// TestForgedTokens checks that a token is rejected if any single byte or its length is changed.
func TestForgedTokens(t *testing.T) {
	var clock causal.HLC
	m := newManagerWithKey(t, 1, &clock)
	token := m.mustToken(t, "app", noon, time.Hour)
	m.wantTokenUser(t, "as it was made", token, noon, "app")
	for i := range token {
		for c := range 256 {
			forged := token[:i] + string([]byte{byte(c)}) + token[i+1:]
			if _, err := m.VerifyToken(forged, noon); err == nil && forged != token {
				t.Errorf("character %d may be %q instead of %q", i, byte(c), token[i])
			}
		}
	}
	for _, forged := range []string{"", TokenPrefix, token[:len(token)-1], token + "A", token + "\n", token + "=", " " + token, strings.TrimPrefix(token, TokenPrefix),
		TokenPrefix + strings.Repeat("A", 43), token + strings.Repeat("A", 1<<20)} {
		m.wantTokenUser(t, "changed", forged, noon, "")
	}
	if other := newManagerWithKey(t, 2, &clock); other != nil {
		other.wantTokenUser(t, "of another cluster", token, noon, "")
	}
}

func TestTokensExpire(t *testing.T) {
	var clock causal.HLC
	m := newManagerWithKey(t, 1, &clock)
	token := m.mustToken(t, "app", noon, time.Minute)
	m.wantTokenUser(t, "a moment before", token, noon.Add(time.Minute-time.Millisecond), "app")
	m.wantTokenUser(t, "then", token, noon.Add(time.Minute), "")
	for _, ttl := range []time.Duration{-time.Hour, 0, time.Second - 1, MaxTokenTTL + 1} {
		if _, err := m.NewToken("app", AdminUser, noon, ttl); err == nil {
			t.Errorf("the invalid TTL %v was accepted", ttl)
		}
	}
	for _, user := range []string{"", "@reader", "my app", strings.Repeat("a", 65)} {
		if _, err := m.NewToken(user, AdminUser, noon, time.Hour); err == nil {
			t.Errorf("user %q has a token", user)
		}
	}
	if _, err := newManager(t, 3, &clock, nil).NewToken("app", AdminUser, noon, time.Hour); err == nil {
		t.Error("a token was issued without a signing key")
	}
}

// TestTokensExpireAfterKeyRotation checks that tokens expire a grace period after their key is replaced,
// regardless of other keys that nodes have created since.
func TestTokensExpireAfterKeyRotation(t *testing.T) {
	var clock causal.HLC
	m := newManager(t, 1, &clock, nil)
	if err := m.RotateKeys(noon, rand.Reader); err != nil {
		t.Fatal(err)
	}
	first := m.mustToken(t, "app", noon, MaxTokenTTL) // the key is not in use yet
	m.wantTokenUser(t, "of the first key", first, noon, "app")
	day := noon.Add(24 * time.Hour)
	if err := m.RotateKeys(day, rand.Reader); err != nil {
		t.Fatal(err)
	}
	second := m.mustToken(t, "app", day, MaxTokenTTL)
	used := day.Add(keyring.PropagationDelay)
	third := m.mustToken(t, "app", used, MaxTokenTTL)
	for _, c := range []struct {
		what, token string
		now         time.Time
		want        string
	}{
		{"the old key is in use", first, day, "app"},
		{"the new key was made a moment ago", second, day, "app"},
		{"within the old key's grace period", first, used.Add(tokenKeyGracePeriod - time.Millisecond), "app"},
		{"after the old key's grace period", first, used.Add(tokenKeyGracePeriod), ""},
		{"it was made while the old key was in use", second, used.Add(tokenKeyGracePeriod), ""},
		{"it was made with the new key", third, used.Add(tokenKeyGracePeriod), "app"},
	} {
		m.wantTokenUser(t, c.what, c.token, c.now, c.want)
	}
}

// TestRevokedTokens checks that a password change or a full revocation invalidates the tokens whose
// issuers had not observed it.
func TestRevokedTokens(t *testing.T) {
	var clock causal.HLC
	a := newManagerWithKey(t, 1, &clock)
	b := newManager(t, 2, &clock, nil)
	syncBoth := func() {
		t.Helper()
		for range 2 {
			if err := b.Merge(a.EncodedDocument()); err != nil {
				t.Fatal(err)
			}
			a, b = b, a
		}
	}
	syncBoth()
	before, other := a.mustToken(t, "app", noon, time.Hour), a.mustToken(t, "ann", noon, time.Hour)
	b.wantTokenUser(t, "made by another node", before, noon, "app")
	a.mustGrantOrRevoke(t, true, &pb.Grant{To: "app", Right: pb.Right_RIGHT_VIEW})
	a.wantTokenUser(t, "one permission revoked", before, noon, "app")

	a.mustGrantOrRevoke(t, true, &pb.Grant{To: "app"})
	a.wantTokenUser(t, "all was revoked", before, noon, "")
	a.wantTokenUser(t, "all was revoked from another user", other, noon, "ann")
	clock += 1000
	late := b.mustToken(t, "app", noon, time.Hour) // b has not seen the revocation
	b.wantTokenUser(t, "revocation not yet received", late, noon, "app")
	after := a.mustToken(t, "app", noon, time.Hour)
	b.wantTokenUser(t, "made by a node that knows more", after, noon, "app")
	syncBoth()
	for _, m := range []*Manager{a, b} {
		m.wantTokenUser(t, "issued by a node unaware of the revocation", late, noon, "")
		m.wantTokenUser(t, "made since", after, noon, "app")
	}
	if err := a.SetPassword("app", "some hash"); err != nil {
		t.Fatal(err)
	}
	a.wantTokenUser(t, "there is another password", after, noon, "")
}

func BenchmarkVerifyToken(b *testing.B) {
	keys := keyring.Ring{}.Union(keyring.Key{CreatedMs: 1})
	d, err := Document{keys: keys}.withEncoding()
	if err != nil {
		b.Fatal(err)
	}
	m := &Manager{}
	m.current.Store(newAccessListView(d))
	token, err := m.NewToken("app", AdminUser, noon, time.Hour)
	if err != nil {
		b.Fatal(err)
	}
	b.ReportAllocs()
	for b.Loop() {
		if _, err := m.VerifyToken(token.Text.Reveal(), noon); err != nil {
			b.Fatal(err)
		}
	}
}
