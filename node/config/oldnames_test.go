package config

import (
	"errors"
	"strings"
	"testing"
)

func TestOldNamesAreRefused(t *testing.T) {
	for _, c := range []struct{ environ, file, want string }{
		{file: "renew: on", want: "wipe-and-rejoin"},
		{file: "renew: on\nwipe-and-rejoin: on", want: "wipe-and-rejoin"},
		{file: "base-interval: 1h", want: "full-backup-interval"},
		{environ: "STARLING_RENEW=on", want: "STARLING_WIPE_AND_REJOIN"},
		{environ: "STARLING_BASE_INTERVAL=1h", want: "STARLING_FULL_BACKUP_INTERVAL"},
		{environ: "DEFAULT_API_ADVERTISE=a:1", want: "STARLING_API_ADVERTISE"},
		{environ: "DEFAULT_API_ADVERTISE=a:1 STARLING_API_ADDR=:7404", want: "STARLING_API_ADVERTISE"},
		{environ: "DEFAULT_API_ADVERTISE=a:1", file: "api-addr: :7404\napi-advertise: b", want: "STARLING_API_ADVERTISE"},
	} {
		_, err := loadConfig(t, nil, strings.Fields(c.environ), c.file)
		if unknown, ok := errors.AsType[*UnknownKeyError](err); !ok || unknown.Nearest != c.want {
			t.Errorf("%+v: got %v", c, err)
		}
	}
}

func TestJSONOutputKeepsItsKeys(t *testing.T) {
	c, err := loadConfig(t, []string{"--wipe-and-rejoin=on", "--full-backup-interval=8h"}, nil, "")
	if got := WithoutSecrets(c); err != nil || got["renew"] != "on" || got["base-interval"] != "8h0m0s" {
		t.Errorf("got %v, %v", got, err)
	}
}
