package identity

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"math/big"
	"net/url"
	"strings"
	"testing"
	"time"
)

var (
	noon    = time.Date(2030, 1, 2, 12, 0, 0, 0, time.UTC)
	nodeN4  = Name{"shop", Node, "n4"}
	userApp = Name{"shop", User, "app"}
)

func newAuthority(t *testing.T, cluster string) (*Authority, *x509.CertPool) {
	t.Helper()
	pair, err := NewAuthority(cluster, noon)
	if err != nil {
		t.Fatal(err)
	}
	a, err := LoadAuthority(pair.Cert, pair.Key)
	if err != nil {
		t.Fatal(err)
	}
	if a.Cluster() != cluster {
		t.Errorf("the CA belongs to cluster %q", a.Cluster())
	}
	roots := x509.NewCertPool()
	roots.AddCert(a.cert)
	return a, roots
}

func (a *Authority) mustIssue(t *testing.T, n Name, hosts ...string) []*x509.Certificate {
	t.Helper()
	pair, err := a.Issue(n, hosts, noon, 24*time.Hour)
	if err != nil {
		t.Fatal(err)
	}
	certs, err := ParseCertificates(pair.Cert)
	if err != nil {
		t.Fatal(err)
	}
	return certs
}

func TestTrustPolicyVerify(t *testing.T) {
	ours, roots := newAuthority(t, "shop")
	theirs, _ := newAuthority(t, "shop")
	at := func(after time.Duration) TrustPolicy {
		return TrustPolicy{Roots: roots, Cluster: "shop", Now: func() time.Time { return noon.Add(after) }}
	}
	for _, c := range []struct {
		name      string
		presented []*x509.Certificate
		kind      Kind
		after     time.Duration
		want      string // substring of the expected error; empty for success
	}{
		{"node", ours.mustIssue(t, nodeN4, "10.0.0.4", "n4.example.com"), Node, 0, ""},
		{"user", ours.mustIssue(t, userApp), User, 0, ""},
		{"all nodes", ours.mustIssue(t, Name{"shop", Node, WildcardName}), Node, 0, ""},
		{"with a clock that is behind", ours.mustIssue(t, nodeN4), Node, -59 * time.Minute, ""},
		{"nobody", nil, Node, 0, "no certificate"},
		{
			"user as node", ours.mustIssue(t, userApp), Node, 0,
			`belongs to user "app", but a node certificate is required`,
		},
		{
			"node as user", ours.mustIssue(t, nodeN4), User, 0,
			`belongs to node "n4", but a user certificate is required`,
		},
		{"other CA", theirs.mustIssue(t, nodeN4), Node, 0, "not signed by a CA in ca.crt"},
		{"other cluster", ours.mustIssue(t, Name{"test", Node, "n4"}), Node, 0, `for cluster "test", expected "shop"`},
		{
			"expired", ours.mustIssue(t, nodeN4), Node, 25 * time.Hour,
			"expired at 2030-01-03T12:00:00Z (current time: 2030-01-03T13:00:00Z",
		},
		{"not yet valid", ours.mustIssue(t, nodeN4), Node, -2 * time.Hour, "check the clocks of both machines"},
	} {
		holder, err := at(c.after).Verify(c.presented, c.kind)
		switch {
		case c.want == "" && err != nil:
			t.Errorf("%s: %v", c.name, err)
		case c.want == "" && holder.Kind != c.kind:
			t.Errorf("%s is %v", c.name, holder)
		case c.want != "" && (err == nil || !strings.Contains(err.Error(), c.want)):
			t.Errorf("%s: %v, want %q", c.name, err, c.want)
		}
	}
}

// A certificate from the trusted CA must not be able to impersonate another identity through a
// crafted URI or its common name.
func TestNameFromCertificate(t *testing.T) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		uris []string
		want Name
	}{
		{[]string{"starling://shop/node/n4"}, nodeN4},
		{[]string{"starling://shop/user/app"}, userApp},
		{[]string{"spiffe://example.com/app", "starling://shop/user/app"}, userApp},
		{[]string{"starling://My_Shop.eu/user/a.b-c_D"}, Name{"My_Shop.eu", User, "a.b-c_D"}},
		{nil, Name{}},
		{[]string{"starling://shop/user/app", "starling://shop/user/admin"}, Name{}},
		{[]string{"starling://shop/user/app", "starling://shop/user/app"}, Name{}},
		{[]string{"starling://shop/user/admin?x"}, Name{}},
		{[]string{"starling://shop/user/admin#x"}, Name{}},
		{[]string{"starling://me@shop/user/admin"}, Name{}},
		{[]string{"starling://shop:7400/user/admin"}, Name{}},
		{[]string{"starling://shop/user/%61dmin"}, Name{}},
		{[]string{"starling://shop/user/admin/"}, Name{}},
		{[]string{"starling://shop//user/admin"}, Name{}},
		{[]string{"starling://shop/user/../node/n4"}, Name{}},
		{[]string{"starling://shop/user/*"}, Name{}},
		{[]string{"starling://shop/user/"}, Name{}},
		{[]string{"starling://shop/superuser/admin"}, Name{}},
		{[]string{"starling:///user/admin"}, Name{}},
		{[]string{"starling:shop/user/admin"}, Name{}},
	} {
		template := &x509.Certificate{SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: "admin"}}
		for _, text := range c.uris {
			uri, err := url.Parse(text)
			if err != nil {
				t.Fatal(err)
			}
			template.URIs = append(template.URIs, uri)
		}
		der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
		if err != nil {
			t.Fatalf("%q: %v", c.uris, err)
		}
		cert, err := x509.ParseCertificate(der)
		if err != nil {
			continue // an unparsable certificate cannot authenticate
		}
		if got, err := FromCertificate(cert); got != c.want || (err == nil) != (c.want != Name{}) {
			t.Errorf("%q is %+v, %v", c.uris, got, err)
		}
	}
}

func TestNameMatchesNode(t *testing.T) {
	for _, c := range []struct {
		of   Name
		node string
		want bool
	}{
		{nodeN4, "n4", true}, {nodeN4, "n5", false}, {nodeN4, "", false},
		{Name{"shop", Node, WildcardName}, "n5", true},
		{Name{"shop", User, "n4"}, "n4", false}, {Name{}, "", false},
	} {
		if c.of.MatchesNode(c.node) != c.want {
			t.Errorf("%v.MatchesNode(%q) = %v", c.of, c.node, !c.want)
		}
	}
}

func TestAuthorityRejectsInvalidNames(t *testing.T) {
	a, _ := newAuthority(t, "shop")
	for _, n := range []Name{
		{"shop", User, ""}, {"shop", User, "*"}, {"shop", User, "a b"}, {"shop", User, "a/b"}, {"shop", User, "é"}, {"", User, "a"}, {"a..b", User, "a"},
		{"shop.", Node, "a"}, {"shop", "", "a"}, {"shop", User, strings.Repeat("a", 65)},
	} {
		if _, err := a.Issue(n, nil, noon, time.Hour); err == nil {
			t.Errorf("%q got a certificate", n)
		}
	}
	if _, err := NewAuthority("my shop", noon); err == nil {
		t.Error(`there is a CA of "my shop"`)
	}
}

// A CA file may contain several certificates during a CA rotation.
func TestLoadAuthorityFromBundle(t *testing.T) {
	first, err := NewAuthority("shop", noon)
	if err != nil {
		t.Fatal(err)
	}
	second, err := NewAuthority("shop", noon)
	if err != nil {
		t.Fatal(err)
	}
	both := append(append([]byte("old and new\n"), first.Cert...), second.Cert...)
	for _, pair := range []KeyPair{first, second} {
		a, err := LoadAuthority(both, pair.Key)
		if err != nil {
			t.Fatal(err)
		}
		own, err := ParseCertificates(pair.Cert)
		if err != nil || !a.cert.Equal(own[0]) {
			t.Errorf("the key signs as another CA, %v", err)
		}
	}
	if _, err := LoadAuthority(first.Cert, second.Key); err == nil {
		t.Error("loaded a CA with another CA's key")
	}
	if _, err := LoadAuthority([]byte("nothing"), second.Key); err == nil {
		t.Error("loaded a CA without a certificate")
	}
}
