package auth

import (
	"testing"
	"time"

	"github.com/starling-db/starling/causal"
)

func TestExpiringTokens(t *testing.T) {
	const day = 24 * time.Hour
	for name, test := range map[string]struct {
		ttl, lastUse, at time.Duration
		revoke, want     bool
	}{
		"in use":      {ttl: 3 * day, lastUse: 2 * time.Hour, at: 3 * time.Hour, want: true},
		"last hours":  {ttl: day, lastUse: 10 * time.Hour, at: 23 * time.Hour, want: true},
		"expired":     {ttl: day, lastUse: 10 * time.Hour, at: 25 * time.Hour},
		"login":       {ttl: LoginTTL, lastUse: 2 * time.Hour, at: 3 * time.Hour},
		"long-lived":  {ttl: 30 * day, lastUse: 2 * time.Hour, at: 3 * time.Hour},
		"used a bit":  {ttl: 3 * day, lastUse: time.Minute, at: 3 * time.Hour},
		"out of use":  {ttl: 3 * day, lastUse: 2 * time.Hour, at: 2 * day},
		"was revoked": {ttl: 3 * day, lastUse: 2 * time.Hour, at: 3 * time.Hour, revoke: true},
	} {
		m := newManagerWithKey(t, 1, new(causal.HLC))
		token := m.mustToken(t, "app", noon, test.ttl)
		m.wantTokenUser(t, name, token, noon, "app")
		m.wantTokenUser(t, name, token, noon.Add(test.lastUse), "app")
		id := m.TokenID(token, noon)
		if test.revoke {
			if err := m.RevokeToken(id, true); err != nil {
				t.Fatal(err)
			}
		}
		got := m.ExpiringTokens(noon.Add(test.at))
		if len(got) > 0 != test.want || test.want && (got[0].Id != id || got[0].User != "app" || got[0].AccessKey) {
			t.Errorf("%s: got %v", name, got)
		}
	}
}

func TestExpiringTokensAreBounded(t *testing.T) {
	m := newManagerWithKey(t, 1, new(causal.HLC))
	use := func(from time.Time) {
		token, err := m.NewToken("app", AdminUser, from, 100*time.Hour)
		if err != nil {
			t.Fatal(err)
		}
		key, err := m.DeriveAccessKey(token, from)
		if err != nil {
			t.Fatal(err)
		}
		for _, now := range []time.Time{from, from.Add(time.Hour)} {
			if _, err := m.LookUpAccessKey(key.ID, now); err != nil {
				t.Fatal(err)
			}
		}
	}
	for range 2 * maxTrackedTokens {
		use(noon)
	}
	got := m.ExpiringTokens(noon.Add(time.Hour))
	if len(m.expiring.uses) != maxTrackedTokens || len(got) != maxReportedTokens || !got[0].AccessKey {
		t.Errorf("%d keys are tracked, and these are reported: %v", len(m.expiring.uses), got)
	}
	use(noon.Add(48 * time.Hour))
	if got := m.ExpiringTokens(noon.Add(49 * time.Hour)); len(got) != 1 {
		t.Errorf("idle keys have not made room for a new one: %v", got)
	}
}
