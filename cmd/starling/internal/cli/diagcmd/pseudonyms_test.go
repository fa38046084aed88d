package diagcmd

import (
	"strings"
	"testing"

	"github.com/starling-db/starling/client"
)

func TestPseudonyms(t *testing.T) {
	p := newPseudonymizer(&client.Status{
		Cluster: "shop", Nodes: []client.NodeStatus{
			{Name: "1", Zone: "eu/r1"}, {Name: "db", Zone: "eu/r2", ClientAddr: "db.example.com:7400"},
		},
	})
	p.addSettings([]byte(`{"settings": {"dir": "/home/ann/data", "join": "10.1.1.1:7402,other.example.com:7402", "log-level": "info"}}`))
	for text, want := range map[string]string{
		"db:7400 db.example.com:7400, not dbx": "node-2:7400 host-1:7400, not dbx",
		"12:30:59 is no address, [2001:db8::1]:7400 and 10.1.1.1:7402. are": "12:30:59 is no address, " +
			"[address-1]:7400 and address-2:7402. are",
		"/home/ann/data/000012.log at other.example.com": "dir-1/000012.log at host-2",
		"shop in eu, info": "cluster-1 in zone-1, info",
	} {
		if got := p.replaceText(text); got != want {
			t.Errorf("%s\nbecomes %s\nwant    %s", text, got, want)
		}
	}
	if got := string(p.anonymizeFile("x.json", []byte(`{"node":"1","count":1}`))); got != `{"node":"node-1","count":1}` {
		t.Error(got)
	}
}

func TestUserPseudonyms(t *testing.T) {
	p := newPseudonymizer(&client.Status{})
	const page = `x{user="ann"} x{user="other"} op=get user=bob.b {"user":"eve"} user=node:n`
	p.addUsersIn([]byte(page))
	const want = `x{user="user-1"} x{user="other"} op=get user=user-2 {"user":"user-3"} user=node:n`
	if got := p.replaceText(page); got != want {
		t.Errorf("got %s", got)
	}
}

// The status names users even if no node's metrics or log could be fetched.
func TestUsersInStatusGetPseudonyms(t *testing.T) {
	p := newPseudonymizer(&client.Status{
		ExpiringTokens: []client.ExpiringToken{{User: "ann", ID: "01ab@ann"}, {}},
		ThrottledUsers: []client.ThrottledUser{{User: "bob"}},
	})
	const text, want = "a token of user ann, 01ab@ann; bob", "a token of user user-1, 01ab@user-1; user-2"
	if got := p.replaceText(text); got != want {
		t.Errorf("got %s", got)
	}
}

func TestUsersOfSubjectsGetPseudonyms(t *testing.T) {
	const log = `user=oidc-acme.repo:acme/shop:ref:main error="user oidc.auth0|acme has no grant"`
	p := newPseudonymizer(&client.Status{})
	p.addUsersIn([]byte(log))
	if got := p.replaceText(log); strings.Contains(got, "acme") || strings.Contains(got, "shop") {
		t.Errorf("got %s", got)
	}
}

func TestURLsGetPseudonyms(t *testing.T) {
	const problem = `issuer https://login.acme.test/acme: Get "https://keys.acme.test/acme/v1": lookup keys.acme.test: no such host`
	const log = `error="the issuer calls itself \"https://old.acme.test/acme\"; lookup login.acme.test"`
	p := newPseudonymizer(&client.Status{Nodes: []client.NodeStatus{{Security: &client.NodeSecurity{OIDCProblems: []string{problem}}}}})
	const settings = `{"settings": {"oidc-issuers": "https://a.acme.test/acme,acme=https://b.acme.test:8443", "oidc-audience": "api://acme-db"}}`
	p.addSettings([]byte(settings))
	p.addURLsIn(log)
	for _, text := range []string{problem, log, settings, "lookup b.acme.test"} {
		if got := p.replaceText(text); strings.Contains(got, "acme") {
			t.Errorf("%s\nbecomes %s", text, got)
		}
	}
}
