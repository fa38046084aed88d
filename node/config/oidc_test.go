package config

import (
	"fmt"
	"strings"
	"testing"
)

func TestTokenSettings(t *testing.T) {
	for args, want := range map[string]string{
		"--certs=c --cluster=shop --oidc-keys=k":                 "audience starling://shop: <nil>",
		"--certs=c --oidc-issuers=https://a/b --oidc-audience=x": "audience x: <nil>",
		"--certs=c":                   "audience : <nil>",
		"--certs=c --oidc-audience=x": "needs oidc-issuers or oidc-keys",
		"--oidc-keys=k":               "oidc-keys: tokens need TLS",
		"--certs=c --tls=accept --oidc-issuers=https://a":    "oidc-issuers: tokens need TLS",
		"--certs=c --client-tls=off --oidc-keys=k":           "tokens need TLS",
		"--certs=c --oidc-issuers=http://a":                  `"http://a" must be an https:// URL`,
		"--certs=c --oidc-issuers=https://u:pw@a":            `"https://a" must be an https:// URL without a user`,
		"--certs=c --oidc-issuers=https://a/x=y,b=https://b": "<nil>",
		"--certs=c --oidc-issuers=https://a,https://b":       "https://a and https://b could act as each other's users",
		"--certs=c --oidc-issuers=x=https://a,x=https://b":   "could act as each other's users",
		"--certs=c --oidc-issuers=https://a,x=https://a":     "https://a is listed twice",
		"--certs=c --oidc-issuers=x.y=https://a":             `the label "x.y" must be`,
		"--certs=c --oidc-issuers==https://a":                `the label "" must be`,
	} {
		c, err := loadConfig(t, strings.Fields(args), nil, "")
		if got := fmt.Sprintf("audience %s: %v", c.TokenAudience(), err); !strings.Contains(got, want) {
			t.Errorf("%s: got %s, want %s", args, got, want)
		}
	}
}

func TestIssuerLabels(t *testing.T) {
	c := Config{OIDCIssuers: []string{"b=https://b", "https://a/x=y"}}
	if got := fmt.Sprint(c.TokenIssuers()); got != "map[https://a/x=y: https://b:b]" {
		t.Errorf("the issuers are %s", got)
	}
	if got := WithoutSecrets(c)["oidc-issuers"]; got != "b=https://b,https://a/x=y" {
		t.Errorf("the setting is shown as %s", got)
	}
}
