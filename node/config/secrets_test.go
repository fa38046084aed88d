package config

import (
	"slices"
	"strings"
	"testing"
)

func TestWithoutSecrets(t *testing.T) {
	for text, want := range map[string]string{
		"s3://key:planted@vault/c":                                 "s3://vault/c",
		"s3://vault/c?endpoint=https://key:planted@h3:9&region=eu": "s3://vault/c?endpoint=https%3A%2F%2Fh3%3A9&region=eu",
		"s3://vault/c?endpoint=https://h3:9":                       "s3://vault/c?endpoint=https://h3:9",
		"s3://planted\x00@vault":                                   "(not an address)",
		"/backups":                                                 "/backups",
	} {
		c := Default()
		c.Archive = text
		if got := WithoutSecrets(c)["archive"]; got != want {
			t.Errorf("%q becomes %q", text, got)
		}
	}
}

// TestNamedListsFreeFormSettings checks that Named lists every text or list setting, except the keyword-like ones below,
// which cannot identify a machine or directory.
func TestNamedListsFreeFormSettings(t *testing.T) {
	keywordSettings := []string{"console", "pprof", "tls", "client-tls",
		"auth", "insecure", "auto-join", "wipe-and-rejoin", "wait-when-removed", "hedge",
		"repair-window", "drills", "log-level", "log-format", "encrypted-volumes", "peer-compression"}
	for _, s := range settings {
		if text := s.kind == kindText ||
			s.kind == kindList; text != (slices.Contains(keywordSettings, s.key) || slices.Contains(Named(), s.key)) {
			t.Errorf("%s: is it in Named?", s.key)
		}
	}
	if len(WithoutSecrets(Default())) != len(settings) || strings.Join(Named(), "") == "" {
		t.Error("settings are missing")
	}
}
