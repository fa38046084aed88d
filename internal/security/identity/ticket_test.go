package identity

import (
	"bytes"
	"strings"
	"testing"
	"time"
)

func newTestTicket(t testing.TB) Ticket {
	t.Helper()
	ca, err := NewAuthority("shop", noon)
	if err != nil {
		t.Fatal(err)
	}
	a, err := LoadAuthority(ca.Cert, ca.Key)
	if err != nil {
		t.Fatal(err)
	}
	pair, err := a.Issue(nodeN4, nil, noon, time.Hour)
	if err != nil {
		t.Fatal(err)
	}
	return Ticket{
		KeyPair: pair, CACerts: bytes.Repeat(ca.Cert, 2), IssuerAddrs: []string{"10.0.0.1:7400", "[::1]:7400"},
	}
}

func TestTicketEncoding(t *testing.T) {
	ticket := newTestTicket(t)
	encoded := ticket.Encode()
	read, err := ParseTicket([]byte("\n " + encoded + "\r\n"))
	if err != nil || read.Encode() != encoded || !bytes.Equal(read.Key, ticket.Key) ||
		!bytes.Equal(read.Cert, ticket.Cert) ||
		!bytes.Equal(read.CACerts, ticket.CACerts) ||
		strings.Join(read.IssuerAddrs, " ") != "10.0.0.1:7400 [::1]:7400" {
		t.Errorf("%+v, %v", read, err)
	}
	for text, want := range map[string]string{
		"":                                   "not a join token",
		"slt1_abc":                           "not a join token",
		"slj1_":                              "is corrupt",
		encoded[:len(encoded)-1]:             "is corrupt",
		encoded[:100] + "\n" + encoded[100:]: "is corrupt", // as if an editor had wrapped the line
		encoded[:200] + "x" + encoded[201:]:  "is corrupt",
		encoded + strings.Repeat("A", 1<<17): "is corrupt",
	} {
		if text == encoded {
			continue // the replacement left the token unchanged
		}
		if _, err := ParseTicket([]byte(text)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%.20q of %d bytes: %v", text, len(text), err)
		}
	}
}

func FuzzParseTicket(f *testing.F) {
	f.Add([]byte(newTestTicket(f).Encode()))
	f.Add([]byte("slj1_AAAAAAAA"))
	f.Fuzz(func(t *testing.T, text []byte) {
		if read, err := ParseTicket(text); err == nil && read.Encode() != string(bytes.TrimSpace(text)) {
			t.Errorf("%q was accepted but is not the canonical encoding", text)
		}
	})
}

// A renewed certificate has exactly the name and hosts of the presented certificate.
func TestRenew(t *testing.T) {
	a, roots := newAuthority(t, "shop")
	other, _ := newAuthority(t, "shop")
	_, public, err := NewKey()
	if err != nil {
		t.Fatal(err)
	}
	presented := a.mustIssue(t, nodeN4, "n4.example.com", "10.0.0.4")[0]
	text, err := a.Renew(presented, public, noon, 90*24*time.Hour)
	if err != nil {
		t.Fatal(err)
	}
	next, err := ParseCertificates(text)
	if err != nil {
		t.Fatal(err)
	}
	holder, err := TrustPolicy{Roots: roots, Cluster: "shop",
		Now: func() time.Time { return noon.Add(89 * 24 * time.Hour) }}.Verify(next, Node)
	if err != nil || holder != nodeN4 || strings.Join(next[0].DNSNames, " ") != "n4.example.com" ||
		len(next[0].IPAddresses) != 1 || next[0].IsCA {
		t.Errorf("%v, %v, %v, %v", holder, err, next[0].DNSNames, next[0].IPAddresses)
	}
	for _, name := range []Name{userApp, {"shop", Node, WildcardName}} {
		if _, err := a.Renew(a.mustIssue(t, name)[0], public, noon, time.Hour); err == nil {
			t.Errorf("%v was renewed", name)
		}
	}
	if _, err := other.Renew(presented, public, noon, time.Hour); err == nil {
		t.Error("a certificate of another CA was renewed")
	}
	for _, public := range [][]byte{nil, []byte("x"), a.cert.Raw} {
		if _, err := a.Renew(presented, public, noon, time.Hour); err == nil {
			t.Errorf("a certificate for the key %.10q", public)
		}
	}

	const life = 90 * 24 * time.Hour
	for _, c := range []struct {
		by    *Authority
		after time.Duration
		want  bool
	}{{a, 0, false}, {a, life/3*2 - time.Minute, false}, {a, life/3*2 + time.Minute, true}, {other, life - time.Hour, false}} {
		if c.by.ShouldRenew(next[0], noon.Add(c.after), life) != c.want {
			t.Errorf("after %v, by another CA %v: want %v", c.after, c.by == other, c.want)
		}
	}
	last, err := a.Renew(presented, public, a.cert.NotAfter.Add(-time.Hour), life)
	if err != nil {
		t.Fatal(err)
	}
	if end, err := ParseCertificates(last); err != nil || a.ShouldRenew(end[0], a.cert.NotAfter.Add(-time.Minute), life) {
		t.Errorf("%v: a certificate that ends with its CA is renewed again and again", err)
	}
}
