package cli

import (
	"encoding/json"
	"regexp"
	"strings"
	"testing"

	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/node/config"
	"github.com/starling-db/starling/test/long"
)

func TestUserKeyCommand(t *testing.T) {
	long.Test(t)
	admin, as := startWithUsers(t, func(*config.Config) {})
	app, _ := as("app")
	envFile := regexp.MustCompile(`^AWS_ACCESS_KEY_ID=SLK1[A-Z2-7]+\nAWS_SECRET_ACCESS_KEY=[0-9a-f]{64}\n$`)
	if r := app.run(t, "user", "key", "app", "--ttl", "1h"); !envFile.MatchString(r.out) {
		t.Errorf("want an environment file, got %+v", r)
	}
	for _, command := range []string{"user key other --ttl 1h", "user key app --ttl 8000h"} {
		if r := app.run(t, strings.Fields(command)...); r.code != cmdenv.ExitPermission || r.out != "" {
			t.Errorf("%s: want a permission error, got %+v", command, r)
		}
	}
	var key map[string]string
	err := json.Unmarshal([]byte(admin.mustRun(t, "user", "key", "app", "-o", "json")), &key)
	if err != nil || key["secret_access_key"] == "" || key["expires"] == "" {
		t.Fatalf("the JSON output is %v: %v", key, err)
	}
	if out := admin.mustRun(t, "user", "revoke-token", key["access_key_id"]); out != "revoked "+key["id"]+"\n" {
		t.Errorf("revoking token %s by its access key ID printed %q", key["id"], out)
	}
}
