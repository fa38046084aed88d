package diagcmd

import (
	"cmp"
	"encoding/json"
	"net"
	"net/netip"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/node/config"
)

// pseudonymizer anonymizes the names and addresses in a debug bundle. Each name maps to one
// distinct pseudonym, so references can still be correlated. addBuckets, addSettings, addUser,
// addUsersIn and addURLsIn do nothing on a nil receiver.
type pseudonymizer struct {
	pseudonymByName map[string]string // maps each real name to its pseudonym
	multiWordNames  []string          // names that span several words, such as file paths; longest first
	countByKind     map[string]int    // number of pseudonyms assigned per kind, such as "node"
}

// nonIdentifyingNames lists the names that need no pseudonym, because they reveal nothing about a
// deployment.
var nonIdentifyingNames = []string{"", "default", "starling"}

var (
	// nameOrAddressPattern matches a possible name or address. An IPv6 address has at least two
	// colons.
	nameOrAddressPattern = regexp.MustCompile(`[0-9A-Fa-f]*:[0-9A-Fa-f]*:[0-9A-Fa-f:.]*[0-9A-Fa-f]|[\pL\pN_](?:[\pL\pN_.-]*[\pL\pN_])?`)
	wordPattern          = regexp.MustCompile(`[\pL\pN_](?:[\pL\pN_.-]*[\pL\pN_])?`)
	// userPattern matches a user in a metric's labels, and in a text or JSON log line.
	userPattern = regexp.MustCompile(`\buser(?:=|":)"?([\w.-]+)`)
	// subjectUserPattern matches the user of a token's subject anywhere, as in the refusal of a user without a grant.
	subjectUserPattern  = regexp.MustCompile(`\b(?:oidc|k8s)(?:-[a-z0-9-]+)?\.[\w.:/@|+=%-]*[\w/=]`)
	urlPattern          = regexp.MustCompile(`https?://[^\s"\\,]*[\w/]`)
	quotedStringPattern = regexp.MustCompile(`"(?:[^"\\]|\\.)*"`)
)

func newPseudonymizer(s *client.Status) *pseudonymizer {
	p := &pseudonymizer{pseudonymByName: make(map[string]string), countByKind: make(map[string]int)}
	p.add("cluster", s.Cluster)
	for _, n := range s.Nodes {
		p.add("node", n.Name)
		p.add("node", nodeDirName(n))
		for part := range strings.SplitSeq(n.Zone, "/") {
			p.add("zone", part)
		}
		for _, addr := range []string{n.ClientAddr, n.PeerAddr, n.GossipAddr, n.HTTPAddr} {
			p.addHost(addr)
		}
		if n.Security != nil {
			p.addURLsIn(strings.Join(n.Security.OIDCProblems, " "))
		}
	}
	for _, t := range s.ExpiringTokens {
		p.addUser(t.User)
	}
	for _, u := range s.ThrottledUsers {
		p.addUser(u.User)
	}
	return p
}

func (p *pseudonymizer) addBuckets(buckets []client.Bucket) {
	if p == nil {
		return
	}
	for _, b := range buckets {
		p.add("bucket", b.Name)
	}
}

// addUser assigns a pseudonym to a user. Built-in names, and the "node:" that precedes a node's name,
// identify no one.
func (p *pseudonymizer) addUser(name string) {
	isBuiltIn := slices.Contains([]string{"admin", "anonymous", "other", "node"}, name)
	if p != nil && !isBuiltIn && !strings.HasPrefix(name, "node:") {
		p.add("user", name)
	}
}

// addUsersIn assigns pseudonyms to the users that a node's metrics or log name.
func (p *pseudonymizer) addUsersIn(page []byte) {
	if p == nil {
		return
	}
	for _, match := range userPattern.FindAllSubmatch(page, -1) {
		p.addUser(string(match[1]))
	}
	for _, name := range subjectUserPattern.FindAll(page, -1) {
		p.addUser(string(name))
	}
}

// addURLsIn assigns pseudonyms to the URLs in a text. An error can name one that is in no setting, such as the
// address of an issuer's keys.
func (p *pseudonymizer) addURLsIn(text string) {
	if p == nil {
		return
	}
	for _, address := range urlPattern.FindAllString(text, -1) {
		p.addURL("url", address)
	}
}

// addURL registers a URL, and also its host, which the errors of DNS and TLS name by itself.
func (p *pseudonymizer) addURL(kind, address string) {
	p.add(kind, address)
	if u, err := url.Parse(address); err == nil {
		p.addHost(net.JoinHostPort(u.Hostname(), u.Port()))
	}
}

// addSettings assigns pseudonyms to the names that appear in a node's settings. report is the body
// of the node's /debug/node page.
func (p *pseudonymizer) addSettings(report []byte) {
	var parsed struct{ Settings map[string]string }
	if p == nil || json.Unmarshal(report, &parsed) != nil {
		return
	}
	p.addURLsIn(parsed.Settings["oidc-issuers"]) // a URL may follow a label
	for _, key := range config.Named() {
		for value := range strings.SplitSeq(parsed.Settings[key], ",") {
			if strings.Contains(value, "://") { // SplitHostPort would take the scheme for a host
				p.addURL(key, value)
			} else if _, _, err := net.SplitHostPort(value); err == nil {
				p.addHost(value)
			} else {
				p.add(key, value)
			}
		}
	}
}

// addHost registers the host name of an address. IP addresses are skipped, because replaceText
// recognizes them by their syntax.
func (p *pseudonymizer) addHost(addr string) {
	host, _, err := net.SplitHostPort(addr)
	if _, parseErr := netip.ParseAddr(host); err == nil && parseErr != nil {
		p.add("host", host)
	}
}

// add assigns name the next pseudonym of its kind, such as "node-2", unless it already has one or
// is in nonIdentifyingNames.
func (p *pseudonymizer) add(kind, name string) {
	if _, ok := p.pseudonymByName[name]; ok || slices.Contains(nonIdentifyingNames, name) {
		return
	}
	p.countByKind[kind]++
	p.pseudonymByName[name] = kind + "-" + strconv.Itoa(p.countByKind[kind])
	if wordPattern.FindString(name) != name {
		p.multiWordNames = append(p.multiWordNames, name)
		slices.SortFunc(p.multiWordNames, func(a, b string) int { return cmp.Compare(len(b), len(a)) })
	}
}

// replacePath anonymizes the node name in the path of a bundle file.
func (p *pseudonymizer) replacePath(name string) string {
	parts := strings.Split(name, "/")
	for i, part := range parts {
		if pseudonym, ok := p.pseudonymByName[part]; ok && i == 1 {
			parts[i] = pseudonym
		}
	}
	return strings.Join(parts, "/")
}

// anonymizeFile anonymizes the contents of a file. In JSON and metrics files, it changes only
// quoted strings, so that the syntax stays valid.
func (p *pseudonymizer) anonymizeFile(file string, text []byte) []byte {
	if strings.HasSuffix(file, ".json") || strings.HasSuffix(file, "metrics.txt") {
		return quotedStringPattern.ReplaceAllFunc(text, func(in []byte) []byte { return []byte(p.replaceText(string(in))) })
	}
	return []byte(p.replaceText(string(text)))
}

func (p *pseudonymizer) replaceText(text string) string {
	for _, path := range p.multiWordNames {
		text = strings.ReplaceAll(text, path, p.pseudonymByName[path])
	}
	return nameOrAddressPattern.ReplaceAllStringFunc(text, func(word string) string {
		if addr, err := netip.ParseAddr(word); err == nil {
			p.add("address", addr.String())
			return p.pseudonymByName[addr.String()]
		}
		return wordPattern.ReplaceAllStringFunc(word, func(word string) string { return cmp.Or(p.pseudonymByName[word], word) })
	})
}
