package config

import (
	"cmp"
	"errors"
	"fmt"
	"net/url"
	"strings"

	"github.com/starling-db/starling/internal/security/identity"
)

// TokenAudience returns the audience that signed tokens (JWTs) must name, or "" if the node accepts none.
func (c Config) TokenAudience() string {
	if len(c.OIDCIssuers) == 0 && c.OIDCKeys == "" {
		return ""
	}
	return cmp.Or(c.OIDCAudience, "starling://"+c.Cluster)
}

// TokenIssuers maps the URL of each issuer in OIDCIssuers to its label, which may be empty.
func (c Config) TokenIssuers() map[string]string {
	labels := map[string]string{}
	for _, entry := range c.OIDCIssuers {
		label, address, _ := cutIssuerLabel(entry)
		labels[address] = label
	}
	return labels
}

// cutIssuerLabel splits an entry of the form LABEL=URL. A URL may contain '=' too.
func cutIssuerLabel(entry string) (label, address string, hasLabel bool) {
	if label, address, ok := strings.Cut(entry, "="); ok && !strings.ContainsAny(label, ":/") {
		return label, address, true
	}
	return "", entry, false
}

// checkIssuers ensures that no two issuers share users.
func (c Config) checkIssuers() error {
	labels, addressByLabel := c.TokenIssuers(), map[string]string{}
	for _, entry := range c.OIDCIssuers {
		label, address, hasLabel := cutIssuerLabel(entry)
		if u, err := url.Parse(address); err != nil || u.Scheme != "https" || u.Hostname() == "" || u.User != nil || u.RawQuery != "" || u.Fragment != "" {
			return fmt.Errorf("oidc-issuers: %q must be an https:// URL without a user, query or fragment", truncate(withoutPassword(address)))
		}
		if err := identity.ValidateIssuerLabel(label); hasLabel && err != nil {
			return fmt.Errorf("oidc-issuers: %w", err)
		}
		if other, isTaken := addressByLabel[label]; isTaken && other != address {
			return fmt.Errorf("oidc-issuers: %s and %s could act as each other's users; write each issuer as LABEL=URL with "+
				"a label of its own, except the one whose users keep the names oidc.SUBJECT and k8s.NAMESPACE.NAME", other, address)
		}
		if labels[address] != label {
			return fmt.Errorf("oidc-issuers: %s is listed twice", address)
		}
		addressByLabel[label] = address
	}
	return nil
}

func (c Config) checkOIDC() error {
	if c.TokenAudience() == "" {
		return require(c.OIDCAudience == "", "oidc-audience: needs oidc-issuers or oidc-keys")
	}
	key := "oidc-keys"
	if len(c.OIDCIssuers) > 0 {
		key = "oidc-issuers"
	}
	// Nodes share their users only over TLS, and a token must not travel in plaintext.
	return errors.Join(c.checkIssuers(), require(c.PeerTLS() == TLSRequire && c.PortTLS() != TLSOff,
		"%s: tokens need TLS for nodes and clients: set --certs, and leave --tls and --client-tls unset", key))
}
