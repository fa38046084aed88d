package doctor

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
)

// securedState is healthyState with mTLS and certificates that the nodes have just renewed.
func securedState() clusterState {
	s := healthyState()
	for i := range s.status.Nodes {
		s.status.Nodes[i].Security = &client.NodeSecurity{
			TLS: "require", ClientTLS: "require", Auth: true, TrustedCAs: []string{"aa"},
			CertificateExpires: s.status.Time.Add(90 * day), CertificateRenews: s.status.Time.Add(60 * day),
			CAExpires: s.status.Time.Add(3000 * day),
		}
	}
	return s
}

// TestStatusWarnings changes the status of node b, and checks that RunChecks and
// StatusWarnings report the same single finding, or none.
func TestStatusWarnings(t *testing.T) {
	now := healthyState().status.Time
	type change = func(*client.NodeStatus)
	certificate := func(expires, ca time.Duration, automatic bool) change {
		return func(n *client.NodeStatus) {
			c := n.Security
			c.CertificateExpires, c.CAExpires, c.CertificateRenews = now.Add(expires), now.Add(ca), time.Time{}
			if automatic {
				c.CertificateRenews = now.Add(expires - 30*day)
			}
		}
	}
	const far = 3000 * day
	for name, test := range map[string]struct {
		change change
		want   string // the check, the state and the start of the message
	}{
		"healthy":            {func(*client.NodeStatus) {}, ""},
		"renewal is due":     {certificate(30*day-time.Minute, far, true), ""},
		"fixed, 15 days":     {certificate(15*day, far, false), ""},
		"fixed, 13 days":     {certificate(13*day, far, false), "certs look the certificate of b expires in 13 days"},
		"fixed, one day":     {certificate(day, far, false), "certs look the certificate of b expires in 24h0m0s"},
		"expired":            {certificate(-time.Second, far, false), "certs bad the certificate of b expired at"},
		"renewal is overdue": {certificate(29*day, far, true), "certs look the certificate of b expires in 29 days"},
		"capped by the CA":   {certificate(9*day, 9*day, false), "certs look the CA certificate of b expires in 9"},
		"outlives the CA":    {certificate(80*day, 9*day, false), "certs look the CA certificate of b expires in 9"},
		"tls": {
			func(n *client.NodeStatus) { n.Security.TLS = "accept" },
			"access look nodes differ in --tls (accept: b; require: a, c)",
		},
		"client-tls": {
			func(n *client.NodeStatus) { n.Security.ClientTLS = "off" },
			"access look nodes differ in --client-tls (off: b; require: a, c)",
		},
		"auth": {
			func(n *client.NodeStatus) { n.Security.Auth = false },
			"access look nodes differ in permission enforcement (--auth) (off: b; on: a, c)",
		},
		"insecure": {
			func(n *client.NodeStatus) { n.Security.Insecure = true }, "access look nodes differ in --insecure",
		},
		"trusted CAs": {
			func(n *client.NodeStatus) { n.Security.TrustedCAs = []string{"aa", "bb"} },
			"access look nodes differ in trusted CAs (aa: a, c; aa+bb: b)",
		},
		"data key": {
			func(n *client.NodeStatus) { n.Security.DataKeyFingerprint = "ab" },
			"access look nodes differ in encryption at rest (--data-key) (off: a, c; on: b)",
		},
		"missing data": {
			func(n *client.NodeStatus) { n.MissingRanges = 7 },
			"data look b does not have all of its data yet: it is still streaming 7 token ranges",
		},
	} {
		s := securedState()
		test.change(&s.status.Nodes[1])
		found := slices.DeleteFunc(diagnose(s), func(f Finding) bool { return f.State == StateOK })
		warnings := StatusWarnings(s.status)
		if want := min(len(test.want), 1); len(found) != want || len(warnings) != want {
			t.Errorf("%s: got findings %+v and warnings %+v, want %d of each", name, found, warnings, want)
			continue
		}
		for i, f := range found {
			got := f.Check + " " + f.State + " " + f.Message
			if !strings.HasPrefix(got, test.want) || f.Help == "" || warnings[i].Message != f.Message {
				t.Errorf("%s: got %+v and warning %+v, want %q", name, f, warnings[i], test.want)
			}
		}
	}
}

func TestUnsecuredPeerIsReported(t *testing.T) {
	s := securedState()
	s.status.Nodes[1].Security.OpenTo = "anyone who can reach node b"
	if f := diagnose(s)[0]; f.State != StateFail || !strings.HasPrefix(f.Message, "anyone who can reach node b") {
		t.Errorf("got %+v, want a failure that names node b", f)
	}
}

// TestIncompleteNodeStatusIsReported checks that diagnose warns about a node whose status is
// incomplete. StatusWarnings must not warn, because it also receives statuses that were requested
// with client.LocalOnly.
func TestIncompleteNodeStatusIsReported(t *testing.T) {
	for name, test := range map[string]struct {
		counters *client.NodeTroubles
		lag      *client.Lag
		want     []string // the checks that warn
	}{
		"no response":                {nil, nil, []string{"certs", "nodes"}},
		"release without security":   {&client.NodeTroubles{}, &client.Lag{}, []string{"certs"}},
		"release with only lag data": {nil, &client.Lag{}, []string{"certs"}},
	} {
		s := securedState()
		b := &s.status.Nodes[1]
		b.Security, b.Troubles, b.Lag = nil, test.counters, test.lag
		var got []string
		for _, f := range diagnose(s) {
			if f.State == StateWarn && slices.Contains(strings.Fields(f.Message), "b") {
				got = append(got, f.Check)
			}
		}
		if !slices.Equal(got, test.want) {
			t.Errorf("%s: checks %v warn about b, want %v", name, got, test.want)
		}
		if warnings := StatusWarnings(s.status); len(warnings) > 0 {
			t.Errorf("%s: got status warnings %+v, want none", name, warnings)
		}
	}
}

func TestOpenPeerPort(t *testing.T) {
	for _, test := range []struct{ tls, clientTLS, addr, want string }{
		{"accept", "require", "10.0.0.1:7401", StateWarn},
		{"off", "require", "db1.example:7401", StateWarn},
		{"off", "off", "10.0.0.1:7401", StateOK},
		{"require", "require", "10.0.0.1:7401", ""},
		{"off", "require", "127.0.0.2:7401", ""},
		{"off", "require", "[::1]:7401", ""},
		{"off", "require", "localhost:7401", ""},
	} {
		s := securedState()
		for i := range s.status.Nodes {
			n := &s.status.Nodes[i]
			n.Security.TLS, n.Security.ClientTLS, n.PeerAddr = test.tls, test.clientTLS, test.addr
		}
		got := ""
		for _, f := range checkAccess(&s) {
			if strings.Contains(f.Message, "peer port of a, b, c") {
				got = f.State
			}
		}
		if got != test.want {
			t.Errorf("%+v: got the state %q", test, got)
		}
	}
}

func TestSpareOfAnotherRelease(t *testing.T) {
	s := securedState()
	for i := range s.status.Nodes {
		s.status.Nodes[i].Version, s.status.Nodes[i].Security.DataKeyFingerprint = "0.9.0", "0f"
	}
	s.status.Nodes = append(s.status.Nodes, client.NodeStatus{Name: "spare", Version: "0.8.0", Liveness: client.Alive})
	s.healing = &client.HealingForecast{UnusableSpares: []string{"spare"}}
	findings := slices.Concat(checkVersions(&s), checkCertificates(&s), checkNodes(&s))
	for _, want := range []string{"0.8.0: spare", "certificates of spare were not checked", "it has not reported a data key"} {
		if !slices.ContainsFunc(findings, func(f Finding) bool { return strings.Contains(f.Message, want) }) {
			t.Errorf("no finding says %q: %v", want, findings)
		}
	}
}
