package identity

import (
	"strings"
	"testing"
)

func TestSubjectUser(t *testing.T) {
	namespace, account := strings.Repeat("n", 63), strings.Repeat("a", 253)
	for _, test := range []struct{ label, subject, want string }{
		{"", "billing", "oidc.billing"},
		{"", "admin", "oidc.admin"},
		{"", "k8s.a.b", "oidc.k8s.a.b"},
		{"", "system:serviceaccount:a:b.c", "k8s.a.b.c"},
		{"", "system:serviceaccount:a.b:c", "oidc.system:serviceaccount:a.b:c"},
		{"eu", "system:serviceaccount:" + namespace + ":" + account, "k8s-eu." + namespace + "." + account},
		{"github", "repo:acme/shop:ref:refs/heads/main", "oidc-github.repo:acme/shop:ref:refs/heads/main"},
		{"", "auth0|5f7c8ec7", "oidc.auth0|5f7c8ec7"},
		{"", "ann+db@example.com", "oidc.ann+db@example.com"},
		{"", "spiffe://example.org/ns/shop", "oidc.spiffe://example.org/ns/shop"},
		{"", "a b%*\x1bé", "oidc.a%20b%25%2A%1B%C3%A9"},
		{"", strings.Repeat("a", 507), "oidc." + strings.Repeat("a", 507)},
		{"", strings.Repeat("a", 508), ""},
		{"", "", ""},
		{"", "a\ufffd", ""},
	} {
		got, err := SubjectUser(test.label, test.subject)
		if got != test.want || (err == nil) != (test.want != "") {
			t.Errorf("%q, %q: got %q, %v; want %q", test.label, test.subject, got, err, test.want)
		}
	}
}

func TestSubjectsNeverShareAUser(t *testing.T) {
	parts := []string{"", "system:serviceaccount:", "a", ".", ":", "-", " ", "%", "20", "oidc", "k8s"}
	subjects := parts
	for range 3 {
		shorter := subjects
		subjects = nil
		for _, s := range shorter {
			for _, part := range parts {
				subjects = append(subjects, s+part)
			}
		}
	}
	sources := map[string][2]string{}
	for _, label := range []string{"", "a", "a-", "k8s"} {
		for _, subject := range subjects {
			user, err := SubjectUser(label, subject)
			if err != nil {
				continue
			}
			if other, exists := sources[user]; exists && other != [2]string{label, subject} {
				t.Fatalf("%q is the user of %q, and of %q", user, other, [2]string{label, subject})
			}
			sources[user] = [2]string{label, subject}
			if err := ValidateAnyUserName(user); err != nil {
				t.Fatal(err)
			}
		}
	}
}

func TestNamesThatNoSubjectHas(t *testing.T) {
	for _, name := range []string{
		"oidc.", "oidc.repo:acme/*", "oidc.a b", "oidc.%61", "oidc.%2a", "oidc.%", "oidc.\x1b", "oidc-A.a:b", "node:a", "ann@example.com",
		"oidc." + strings.Repeat("a", 508),
	} {
		if ValidateAnyUserName(name) == nil {
			t.Errorf("%q is accepted", name)
		}
	}
}
