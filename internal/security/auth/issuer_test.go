package auth

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/security/secret"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// tryToken requests a token with the token parent, or with the admin certificate if parent is empty.
func (m *Manager) tryToken(user, parent string) (Token, error) {
	if parent == "" {
		return m.NewToken(user, AdminUser, noon, time.Hour)
	}
	return m.NewChildToken(user, parent, noon, time.Hour)
}

func (m *Manager) mustChildToken(t *testing.T, user, parent string) string {
	t.Helper()
	return m.mustAccessKey(t, user, parent).Token.Reveal()
}

func TestTokensEndWithTheirIssuer(t *testing.T) {
	member := &pb.Grant{To: "bob", Role: "ops"}
	role := &pb.Grant{To: "@ops", Right: pb.Right_RIGHT_ADMIN}
	for name, event := range map[string]func(t *testing.T, m, peer *Manager){
		"removed":           func(t *testing.T, m, _ *Manager) { m.mustGrantOrRevoke(t, true, &pb.Grant{To: "bob"}) },
		"left the role":     func(t *testing.T, m, _ *Manager) { m.mustGrantOrRevoke(t, true, member) },
		"role demoted":      func(t *testing.T, m, _ *Manager) { m.mustGrantOrRevoke(t, true, role) },
		"password changed":  func(t *testing.T, m, _ *Manager) { noError(t, m.SetPassword("bob", "new")) },
		"password conflict": func(t *testing.T, m, peer *Manager) { noError(t, m.Merge(peer.EncodedDocument())) },
		"removed and added again": func(t *testing.T, m, _ *Manager) {
			m.mustGrantOrRevoke(t, true, &pb.Grant{To: "bob"})
			m.mustGrantOrRevoke(t, false, member)
		},
	} {
		t.Run(name, func(t *testing.T) {
			var clock causal.HLC
			m, peer := newManagerWithKey(t, 1, &clock), newManager(t, 2, &clock, nil)
			noError(t, peer.SetPassword("bob", "earlier"))
			noError(t, m.SetPassword("bob", "later"))
			m.mustGrantOrRevoke(t, false, member)
			m.mustGrantOrRevoke(t, false, role)
			child := m.mustChildToken(t, AdminUser, m.mustToken(t, "bob", noon, time.Hour))
			renewed := m.mustChildToken(t, AdminUser, child)
			key := m.mustAccessKey(t, "app", renewed)
			unrelated := m.mustChildToken(t, "app", m.mustToken(t, AdminUser, noon, time.Hour))

			event(t, m, peer)
			m.wantTokenUser(t, "the child", child, noon, "")
			m.wantTokenUser(t, "the grandchild", renewed, noon, "")
			m.wantTokenUser(t, "another issuer's token", unrelated, noon, "app")
			if _, err := m.LookUpAccessKey(key.ID, noon); err == nil {
				t.Error("the access key is still valid")
			}
		})
	}
}

func TestTokenCreatedWithCertificate(t *testing.T) {
	var clock causal.HLC
	m := newManagerWithKey(t, 1, &clock)
	m.mustGrantOrRevoke(t, false, &pb.Grant{To: "bob", Right: pb.Right_RIGHT_ADMIN})
	token, err := m.NewToken(AdminUser, "bob", noon, time.Hour)
	noError(t, err)
	noError(t, m.SetPassword("bob", "new"))
	m.wantTokenUser(t, "after the issuer's password changed", token.Text.Reveal(), noon, AdminUser)
	m.mustGrantOrRevoke(t, true, &pb.Grant{To: "bob"})
	m.wantTokenUser(t, "after the issuer was removed", token.Text.Reveal(), noon, "")
}

// A password can change between the authentication of a request and the creation of its token.
func TestInvalidTokenCreatesNoChild(t *testing.T) {
	var clock causal.HLC
	m := newManagerWithKey(t, 1, &clock)
	parent := m.mustToken(t, "bob", noon, time.Hour)
	noError(t, m.SetPassword("bob", "new"))
	if _, err := m.NewChildToken("bob", parent, noon, time.Hour); !errors.Is(err, errTokenRevoked) {
		t.Errorf("got %v, want errTokenRevoked", err)
	}
}

func TestChainOfIssuersFitsInAToken(t *testing.T) {
	var clock causal.HLC
	m, parent := newManagerWithKey(t, 1, &clock), ""
	for letter := 'a'; ; letter++ {
		user := strings.Repeat(string(letter), 64)
		m.mustGrantOrRevoke(t, false, &pb.Grant{To: user, Right: pb.Right_RIGHT_ADMIN})
		if _, err := m.tryToken(user, parent); errors.Is(err, ErrTokenChainTooLong) && letter > 'c' {
			return
		}
		parent = m.mustChildToken(t, user, parent)
	}
}

// Nodes with unrelated clocks set, import and merge passwords. Afterwards, exactly the tokens that
// were issued under the surviving password are valid.
func TestOnlyTokensOfTheSurvivingPasswordAreValid(t *testing.T) {
	for seed := range uint64(300) {
		rng := rand.New(rand.NewPCG(seed, 0))
		nodes := []*Manager{newManagerWithKey(t, 1, new(causal.HLC))}
		for id := range byte(2) {
			m := newManager(t, 2+id, new(causal.HLC(rng.IntN(4))), nil)
			noError(t, m.Merge(nodes[0].EncodedDocument()))
			nodes = append(nodes, m)
		}
		hashByToken := make(map[string]string)
		for step := range 1 + rng.IntN(8) {
			m, hash := nodes[rng.IntN(3)], fmt.Sprint("hash", step)
			switch rng.IntN(3) {
			case 0:
				noError(t, m.SetPassword(AdminUser, hash))
			case 1:
				_, err := m.Import(&Backup{passwords: map[string]passwordState{AdminUser: {hash: secret.New(hash)}}}, true)
				noError(t, err)
			default:
				noError(t, m.Merge(nodes[rng.IntN(3)].EncodedDocument()))
			}
			if p := m.current.Load().doc.passwords[AdminUser]; p.active() {
				token := m.mustToken(t, AdminUser, noon, time.Hour)
				hashByToken[token] = p.hash.Reveal()
				hashByToken[m.mustChildToken(t, "app", token)] = p.hash.Reveal()
				if child, err := nodes[rng.IntN(3)].NewChildToken(AdminUser, token, noon, time.Hour); err == nil {
					hashByToken[child.Text.Reveal()] = p.hash.Reveal()
				}
			}
		}
		for _, m := range nodes {
			noError(t, nodes[0].Merge(m.EncodedDocument()))
		}
		final := nodes[0].current.Load().doc.passwords[AdminUser]
		for token, hash := range hashByToken {
			want := final.active() && hash == final.hash.Reveal()
			if _, err := nodes[0].VerifyToken(token, noon); (err == nil) != want {
				t.Fatalf("seed %d: a token issued under %s: got %v, want valid = %t", seed, hash, err, want)
			}
		}
	}
}
