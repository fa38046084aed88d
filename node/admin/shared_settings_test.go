package admin

import (
	"strings"
	"testing"

	"github.com/starling-db/starling/node/config"
)

func TestSharedLists(t *testing.T) {
	values := func(apiAddr string, list ...string) map[string]string {
		cfg := config.Default()
		cfg.APIAddr, cfg.APICORSOrigins, cfg.OIDCIssuers = apiAddr, list, list
		return newSharedSettings(cfg).values()
	}
	const a, b = "https://a.example", "https://b.example"
	for _, name := range []string{"api-cors-origins", "oidc-issuers"} {
		both, reversed, one := values(":1", a, b)[name], values(":1", b, a)[name], values(":1", a)[name]
		if both == "" || both != reversed || both == one || strings.Contains(both, "example") {
			t.Errorf("%s: got %q, %q for another order, and %q for a shorter list", name, both, reversed, one)
		}
	}
	for _, name := range []string{"api-cors-origins", "oidc-issuers", "archive-lock"} {
		if value, found := values("")[name]; found {
			t.Errorf("%s does not apply to the node, but is reported as %q", name, value)
		}
	}
}
