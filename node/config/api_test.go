package config

import (
	"strings"
	"testing"
)

func TestAPISettings(t *testing.T) {
	const origins = "--api-addr=:7404 --api-cors-origins="
	for args, want := range map[string]string{
		origins + "https://a.example,http://[::1]:3000": "",
		origins + "*":                                 "invalid origin",
		origins + "null":                              "invalid origin",
		origins + "https://*.example":                 "invalid origin",
		origins + "https://a.example/":                "invalid origin",
		origins + "https://a.example:443":             "invalid origin",
		"--api-addr=7404":                             "must be host:port",
		"--api-addr=127.0.0.1:7403":                   "already used",
		"--api-addr=:7404 --api-hosts=a.example:7404": "invalid host",
		"--api-header-bytes=1KiB":                     "api-header-bytes",
		"--api-shutdown-delay=8s":                     "at most half of drain-timeout",
		"--api-hosts=a.example":                       "requires --api-addr",
		"--api-cors-origins=https://a.example":        "requires --api-addr",
	} {
		_, err := loadConfig(t, strings.Fields(args), nil, "")
		if (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", args, err, want)
		}
	}
}
