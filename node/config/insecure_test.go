package config

import (
	"strings"
	"testing"
)

func TestInsecureValues(t *testing.T) {
	for _, c := range []struct{ args, environ, yaml, want string }{
		{"", "", "", "off"},
		{"--insecure private", "", "", "private"},
		{"--insecure=on", "STARLING_INSECURE=private", "", "on"},
		{"", "STARLING_INSECURE=private", "insecure: on", "private"},
		{"--insecure=off", "", "insecure: private", "off"},
		{"", "", "insecure: true", "on"},
		{"", "", "insecure: false", "off"},
	} {
		got, err := loadConfig(t, strings.Fields(c.args), strings.Fields(c.environ), c.yaml)
		if err != nil || got.Insecure != (c.want == "on") || got.InsecurePrivate != (c.want == "private") ||
			WithoutSecrets(got)["insecure"] != c.want {
			t.Errorf("%+v: Insecure is %t, InsecurePrivate is %t, error %v", c, got.Insecure, got.InsecurePrivate, err)
		}
	}
	_, err := loadConfig(t, nil, []string{"STARLING_INSECURE=public"}, "")
	if err == nil || !strings.Contains(err.Error(), "must be off, private or on") {
		t.Errorf("an invalid value: %v", err)
	}
}

func TestEmptyDataKeyIsAnError(t *testing.T) {
	for _, c := range []struct{ args, environ, yaml string }{
		{args: "--data-key="},
		{args: "--data-key=/key --data-key="},
		{environ: "STARLING_DATA_KEY="},
		{yaml: `data-key: ""`},
		{yaml: "data-key:"},
		{yaml: "data-key: null"},
	} {
		_, err := loadConfig(t, strings.Fields(c.args), strings.Fields(c.environ), c.yaml)
		if err == nil || !strings.Contains(err.Error(), "must not be empty") {
			t.Errorf("%+v: got %v", c, err)
		}
	}
}

func TestPeerCompressionIsOffByDefault(t *testing.T) {
	if c, err := loadConfig(t, nil, nil, ""); err != nil || c.PeerCompression {
		t.Errorf("PeerCompression is %t, error %v", c.PeerCompression, err)
	}
}
