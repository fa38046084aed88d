package doctor

import (
	"cmp"
	"maps"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/tools/humanize"
)

func checkAccess(s *clusterState) (findings []Finding) {
	openTo := s.status.OpenTo
	for _, n := range s.status.Nodes {
		if openTo == "" && n.Security != nil {
			openTo = n.Security.OpenTo
		}
	}
	if openTo != "" {
		findings = append(findings, Finding{
			State: StateFail, Message: openTo + " can read and modify all data without a certificate",
			Help: "enable mTLS: run starling cert init, and start every node with --certs",
		})
	} else {
		findings = openPeerPortFindings(s.status)
	}
	return slices.Concat(findings, securitySettingFindings(s.status), expiringTokenFindings(s.status), issuerFindings(s.status))
}

// issuerFindings reports the nodes that cannot refresh the keys that verify signed tokens, or skip a defective one.
func issuerFindings(s *client.Status) (findings []Finding) {
	nodesByProblem := map[string][]string{}
	for _, n := range s.Nodes {
		if n.Security != nil {
			for _, problem := range n.Security.OIDCProblems {
				nodesByProblem[problem] = append(nodesByProblem[problem], n.Name)
			}
		}
	}
	for _, problem := range slices.Sorted(maps.Keys(nodesByProblem)) {
		findings = append(findings, Finding{
			State: StateWarn, Nodes: nodesByProblem[problem],
			Message: joinNames(nodesByProblem[problem]) + " cannot load all keys for signed tokens: " + humanize.Printable([]byte(problem)),
			Help:    "until you correct that, tokens with a new or skipped key are refused, and a withdrawn key may still work",
		})
	}
	return findings
}

// openPeerPortFindings reports the peer ports that other machines can use without a certificate. They serve
// all data, however well the ports for clients are protected. In a cluster without TLS, that is a choice to
// rely on the network, which this check cannot examine.
func openPeerPortFindings(s *client.Status) []Finding {
	f := Finding{State: StateOK}
	for _, n := range s.Nodes {
		host, _, err := net.SplitHostPort(n.PeerAddr)
		isRemote := err == nil && host != "localhost" && !net.ParseIP(host).IsLoopback()
		if !isRemote || n.Security == nil || n.Security.TLS == "require" {
			continue
		}
		f.Nodes = append(f.Nodes, n.Name)
		if n.Security.ClientTLS == "require" {
			f.State = StateWarn
			f.Help = "require TLS between the nodes, as described in docs/operate/security.md#enable-tls-on-a-running-cluster"
		}
	}
	if len(f.Nodes) == 0 {
		return nil
	}
	f.Message = "the ports for clients are protected or local, but only your network protects the peer port of " + joinNames(f.Nodes)
	return []Finding{f}
}

const settingMismatchHelp = "restart the nodes with the same setting, one at a time; " +
	"until then, the node with the weakest setting determines who can access the data"

// securitySettings lists the settings that must be equal on all nodes. value returns "" for a node
// to which the setting does not apply.
var securitySettings = []struct {
	name  string
	value func(*client.NodeSecurity) string
	help  string
}{
	{"--tls", func(s *client.NodeSecurity) string { return s.TLS }, settingMismatchHelp},
	{"--client-tls", func(s *client.NodeSecurity) string { return s.ClientTLS }, settingMismatchHelp},
	{"permission enforcement (--auth)", func(s *client.NodeSecurity) string { return onOff(s.Auth) },
		settingMismatchHelp},
	{"--insecure", func(s *client.NodeSecurity) string { return onOff(s.Insecure) }, settingMismatchHelp},
	{"trusted CAs", func(s *client.NodeSecurity) string { return strings.Join(s.TrustedCAs, "+") },
		"finish the CA rotation by copying the same ca.crt to every node"},
	{"the audience of signed tokens (--oidc-audience)", func(s *client.NodeSecurity) string { return cmp.Or(s.OIDCAudience, "off") },
		"restart the nodes with the same --oidc settings, one at a time; until then, some nodes refuse those tokens"},
	// Only the use of a key must be equal, because each node may have its own.
	{"encryption at rest (--data-key)", func(s *client.NodeSecurity) string { return onOff(s.DataKeyFingerprint != "") },
		"encrypt the other nodes one at a time, as described in docs/operate/encryption.md#encrypt-an-existing-cluster; " +
			"until then, their disks hold the same data in plaintext"},
}

func onOff(on bool) string {
	if on {
		return "on"
	}
	return "off"
}

// securitySettingFindings reports each security setting that differs between nodes.
func securitySettingFindings(s *client.Status) (findings []Finding) {
	for _, setting := range securitySettings {
		findings = append(findings, differenceFindings(s, setting.name, setting.help, setting.value)...)
	}
	return findings
}

const (
	day = 24 * time.Hour
	// A certificate is reported if it expires within expiryWarningPeriod. The StarlingCertificateExpires
	// alert and the "starling cert show" command use the same threshold.
	expiryWarningPeriod = 14 * day
	// renewalGrace is how long a certificate renewal may be overdue before it is reported. Renewal
	// needs a running node that has the CA key, and is retried twice a minute. An hour is therefore
	// enough to avoid warnings while such nodes restart.
	renewalGrace = time.Hour
)

// checkCertificates reports expiring certificates, and warns about live nodes that did not report
// their certificates. That warning is not in certificateFindings, which StatusWarnings also uses.
// StatusWarnings may get a status requested with client.LocalOnly, in which no peer has reported.
func checkCertificates(s *clusterState) []Finding {
	findings := certificateFindings(s.status)
	var unchecked []string
	for _, n := range s.status.Nodes {
		if n.Liveness == client.Alive && n.Security == nil {
			unchecked = append(unchecked, n.Name)
		}
	}
	if len(unchecked) > 0 {
		findings = append(findings, Finding{
			State:   StateWarn,
			Message: "the certificates of " + joinNames(unchecked) + " were not checked (no response)",
			Help:    "if the cluster uses TLS, run starling cert show on each of those nodes",
			Nodes:   unchecked,
		})
	}
	return findings
}

// certificateFindings reports the CAs and node certificates that are about to expire, and the
// certificates whose automatic renewal is overdue.
func certificateFindings(s *client.Status) (findings []Finding) {
	nodesByCAExpiry := map[int64][]string{}
	for _, n := range s.Nodes {
		c := n.Security
		if c == nil || c.CertificateExpires.IsZero() {
			continue
		}
		if c.CAExpires.Sub(s.Time) < expiryWarningPeriod {
			nodesByCAExpiry[c.CAExpires.Unix()] = append(nodesByCAExpiry[c.CAExpires.Unix()], n.Name)
		}
		f := expiryFinding("the certificate of "+n.Name, c.CertificateExpires, s.Time)
		f.Nodes = []string{n.Name}
		switch {
		case !c.CertificateExpires.Before(c.CAExpires): // renewal cannot help; the CA's expiry is reported below
		case !c.CertificateRenews.IsZero() && s.Time.Sub(c.CertificateRenews) > renewalGrace:
			f.Message += ", and its automatic renewal is overdue"
			f.Help = "see the log of " + n.Name + " for the reason; renewal needs a running node that has ca.key"
			findings = append(findings, f)
		case c.CertificateExpires.Sub(s.Time) < expiryWarningPeriod:
			f.Help = "run starling setup DIR --renew, or starling cert node " + quoteArgs(n.Name) + ", or use your own CA, " +
				"and copy the new certificate and key to the node's --certs directory"
			findings = append(findings, f)
		}
	}
	for _, expires := range slices.Sorted(maps.Keys(nodesByCAExpiry)) {
		f := expiryFinding("the CA certificate of "+joinNames(nodesByCAExpiry[expires]), time.Unix(expires, 0), s.Time)
		f.Help = "rotate the CA, as described in docs/operate/security.md#rotate-the-ca"
		f.Nodes = nodesByCAExpiry[expires]
		findings = append(findings, f)
	}
	return findings
}

// expiryFinding returns a finding, without advice, that states when a certificate expires.
func expiryFinding(subject string, expires, now time.Time) Finding {
	date := expires.UTC().Format(time.RFC3339)
	left := expires.Sub(now)
	if left <= 0 {
		return Finding{State: StateFail, Message: subject + " expired at " + date}
	}
	in := humanize.Plural(int(left/day), "day", "days")
	if left < 2*day {
		in = humanize.Duration(left.Round(time.Second))
	}
	return Finding{State: StateWarn, Message: subject + " expires in " + in + " (" + date + ")"}
}
