package auth

import (
	"crypto/rand"
	"encoding/binary"
	"errors"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/peerpb"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

func TestRevokeToken(t *testing.T) {
	var clock causal.HLC
	m, peer := newManagerWithKey(t, 1, &clock), newManager(t, 2, &clock, nil)
	issue := func(user string, parent Token) Token {
		token, err := m.tryToken(user, parent.Text.Reveal())
		noError(t, err)
		return token
	}
	root, twin := issue("admin", Token{}), issue("admin", Token{})
	revoked := issue("admin", root)
	child := issue("app", revoked)
	grandchild := issue("app", child)
	noError(t, m.RevokeToken(revoked.ID, false))

	// Every other kind of update must preserve the revocation.
	m.mustGrantOrRevoke(t, false, &pb.Grant{To: "app", Right: pb.Right_RIGHT_VIEW})
	noError(t, m.SetPassword("ann", ""))
	noError(t, m.RotateKeys(noon, rand.Reader))
	_, err := m.Import(&Backup{grants: []grant{{grantee: "bob", permission: pb.Right_RIGHT_VIEW}}}, true)
	noError(t, err)
	noError(t, m.Merge(peer.EncodedDocument()))
	noError(t, peer.Merge(m.EncodedDocument()))
	restarted, err := Open(m.opts)
	noError(t, err)

	for _, node := range []*Manager{m, peer, restarted} {
		node.wantTokenUser(t, "the parent", root.Text.Reveal(), noon, "admin")
		node.wantTokenUser(t, "a token with the same user and lifetime", twin.Text.Reveal(), noon, "admin")
		node.wantTokenUser(t, "the revoked token", revoked.Text.Reveal(), noon, "")
		node.wantTokenUser(t, "its child", child.Text.Reveal(), noon, "")
		node.wantTokenUser(t, "its grandchild", grandchild.Text.Reveal(), noon, "")
	}
	noError(t, m.RevokeToken(root.ID, false))
	m.wantTokenUser(t, "the twin of a revoked token", twin.Text.Reveal(), noon, "admin")
}

// Tokens from releases without token IDs lack the newer TokenClaims fields, but must still be
// revocable.
func TestRevokeTokenOfOlderRelease(t *testing.T) {
	var clock causal.HLC
	m := newManagerWithKey(t, 1, &clock)
	claims, err := proto.Marshal(&peerpb.TokenClaims{User: "app", ExpiresMs: noon.Add(time.Hour).UnixMilli()})
	noError(t, err)
	token := "slt1_" + tokenEncoding.EncodeToString(append(claims, computeMAC(m.Keys()[0].Derive("logins"), claims)...))
	m.wantTokenUser(t, "before the revocation", token, noon, "app")
	id, err := m.ResolveTokenID(token, false, noon)
	noError(t, err)
	noError(t, m.RevokeToken(id, false))
	m.wantTokenUser(t, "after the revocation", token, noon, "")
}

func TestLongestTokenChain(t *testing.T) {
	var clock causal.HLC
	m, user, parent := newManagerWithKey(t, 1, &clock), strings.Repeat("u", 64), ""
	noError(t, m.SetPassword(user, ""))
	for range maxTokenAncestors + 1 {
		token, err := m.tryToken(user, parent)
		noError(t, err)
		parent = token.Text.Reveal()
		m.wantTokenUser(t, "a token in the chain", parent, noon, user)
	}
	if _, err := m.tryToken(user, parent); !errors.Is(err, ErrTokenChainTooLong) {
		t.Errorf("got %v, want ErrTokenChain", err)
	}
}

func TestInvalidTokenIDs(t *testing.T) {
	var clock causal.HLC
	m := newManagerWithKey(t, 1, &clock)
	id := tokenID{expiresMs: noon.UnixMilli(), user: "app"}.String()
	if got, err := m.ResolveTokenID(id, true, noon); got != id || err != nil {
		t.Fatalf("ResolveTokenID(%s) = %s, %v", id, got, err)
	}
	invalid := []string{
		"", id[1:], id + "s", id[:32], m.mustToken(t, "app", noon, time.Hour) + "A",
		tokenID{expiresMs: noon.Add(2 * MaxTokenTTL).UnixMilli(), user: "app"}.String(),
	}
	for i := range id {
		if typo := id[:i] + "7" + id[i+1:]; typo != id {
			invalid = append(invalid, typo)
		}
	}
	for _, text := range invalid {
		if _, err := m.ResolveTokenID(text, true, noon); !errors.Is(err, ErrInvalidTokenID) {
			t.Errorf("ResolveTokenID(%q): got %v, want ErrTokenID", text, err)
		}
	}
}

func TestOnlyAdminsRevokeWithoutValidToken(t *testing.T) {
	var clock causal.HLC
	m := newManagerWithKey(t, 1, &clock)
	superseded := m.mustToken(t, "ann", noon, time.Hour)
	noError(t, m.SetPassword("ann", ""))
	revoked := m.mustToken(t, "app", noon, time.Hour)
	noError(t, m.RevokeToken(m.TokenID(revoked, noon), false))
	for name, c := range map[string]struct {
		text string
		want error
	}{
		"valid token":      {m.mustToken(t, "app", noon, time.Hour), nil},
		"retry":            {revoked, nil},
		"made-up ID":       {tokenID{expiresMs: noon.UnixMilli(), user: "app"}.String(), ErrRevokeNeedsAdmin},
		"expired token":    {m.mustToken(t, "app", noon, time.Second), ErrRevokeNeedsAdmin},
		"password changed": {superseded, ErrRevokeNeedsAdmin},
	} {
		now := noon.Add(time.Minute)
		if _, err := m.ResolveTokenID(c.text, false, now); !errors.Is(err, c.want) {
			t.Errorf("%s: got %v, want %v", name, err, c.want)
		}
		if _, err := m.ResolveTokenID(c.text, true, now); err != nil {
			t.Errorf("%s, as an administrator: %v", name, err)
		}
	}
}

func TestRevocationsExpire(t *testing.T) {
	var clock causal.HLC
	m, peer := newManagerWithKey(t, 1, &clock), newManager(t, 2, &clock, nil)
	empty := m.Fingerprint()
	token, err := m.NewToken("app", AdminUser, noon, time.Hour)
	noError(t, err)
	if m.Fingerprint() != empty {
		t.Error("issuing a token changed the document")
	}
	noError(t, m.RevokeToken(token.ID, false))
	noError(t, peer.Merge(m.EncodedDocument()))
	noError(t, m.DropExpiredRevocations(token.Expires.Add(revocationRetention)))
	m.wantTokenUser(t, "with the clock set back", token.Text.Reveal(), noon, "")

	noError(t, m.DropExpiredRevocations(token.Expires.Add(revocationRetention+time.Minute)))
	noError(t, m.Merge(peer.EncodedDocument()))
	if m.Fingerprint() != empty {
		t.Error("the revocation is still stored after the token expired")
	}
	noError(t, m.DropExpiredRevocations(noon))
	noError(t, m.Merge(peer.EncodedDocument()))
	m.wantTokenUser(t, "after a clock jump was corrected", token.Text.Reveal(), noon, "")
}

func TestRevocationsAreBounded(t *testing.T) {
	var clock causal.HLC
	m, count := newManagerWithKey(t, 1, &clock), uint64(0)
	newID := func(user string) string {
		count++
		return tokenID{noon.UnixMilli(), [8]byte(binary.BigEndian.AppendUint64(nil, count)), user}.String()
	}
	fill := func(total int) {
		var d peerpb.AccessDocument
		for range total - len(m.current.Load().doc.revokedTokens) {
			d.RevokedTokens = append(d.RevokedTokens, newID("app"))
		}
		raw, err := proto.Marshal(&d)
		noError(t, err)
		noError(t, m.Merge(raw))
	}
	for _, c := range []struct {
		stored      int
		user        string
		byAdmin, ok bool
	}{
		{maxRevokedTokensPerUser - 1, "app", false, true},
		{maxRevokedTokensPerUser, "app", false, false},
		{maxRevokedTokensPerUser, "ann", false, true},
		{maxRevokedTokens / 2, "ann", false, false},
		{maxRevokedTokens - 1, "app", true, true},
		{maxRevokedTokens, "app", true, false},
	} {
		fill(c.stored)
		if err := m.RevokeToken(newID(c.user), c.byAdmin); (err == nil) != c.ok {
			t.Errorf("%+v: %v", c, err)
		}
	}
}
