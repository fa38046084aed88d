package config

import (
	"cmp"
	"net/url"
	"strings"
)

// WithoutSecrets returns the settings in a form that is safe to share. Secrets are normally in
// files, but a URL can contain a password. The keys are those of JSON output, in which
// full-backup-interval is base-interval and wipe-and-rejoin is renew.
func WithoutSecrets(c Config) map[string]string {
	out := make(map[string]string, len(settings))
	for _, pair := range c.Text() {
		out[cmp.Or(jsonKeys[pair[0]], pair[0])] = withoutPassword(pair[1])
	}
	// The list is not one URL.
	var issuers []string
	for _, entry := range c.OIDCIssuers {
		_, address, _ := cutIssuerLabel(entry)
		issuers = append(issuers, strings.TrimSuffix(entry, address)+withoutPassword(address))
	}
	out["oidc-issuers"] = formatList(issuers)
	return out
}

// withoutPassword removes the credentials from a URL and from any URLs in its query.
func withoutPassword(text string) string {
	if !strings.Contains(text, "://") {
		return text
	}
	address, err := url.Parse(text)
	if err != nil {
		return "(not an address)"
	}
	address.User = nil
	query, changed := address.Query(), false
	for _, values := range query {
		for i, value := range values {
			if clean := withoutPassword(value); clean != value {
				values[i], changed = clean, true
			}
		}
	}
	if changed {
		address.RawQuery = query.Encode()
	}
	return address.String()
}

// Named returns the keys of the settings whose values are names, addresses or paths. Such values
// can identify machines or directories, so diagnostic reports can replace them with pseudonyms.
func Named() []string {
	return []string{
		"name", "dir", "zone", "client-addr", "peer-addr", "gossip-addr", "http-addr", "client-advertise",
		"peer-advertise", "gossip-advertise", "http-advertise", "api-addr", "api-hosts", "api-cors-origins",
		"api-advertise",
		"certs", "join", "cluster", "archive", "archive-key", "archive-credentials",
		"archive-credentials-source", "archive-ca",
		"audit-log", "trace-endpoint", "data-key", "previous-data-key", "host", "oidc-issuers", "oidc-audience", "oidc-keys",
	}
}
