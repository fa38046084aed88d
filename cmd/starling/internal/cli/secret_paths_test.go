package cli

import (
	"os"
	"strings"
	"testing"

	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/internal/base/keyfile"
)

func TestSecretInPlaceOfPathIsNotPrinted(t *testing.T) {
	t.Chdir(t.TempDir())
	secret := strings.TrimSpace(keyfile.Archive.Text(keyfile.Key{1}))
	for _, line := range []string{
		"data-key SECRET", "status --token-file SECRET", "status --cert-dir SECRET", "cert node a --dir SECRET",
		"backup init a --key SECRET", "backup verify a --key SECRET", "export b --at latest --archive a --key SECRET",
		"backup verify s3://b --key k --credentials SECRET", "backup verify s3://b --key k --archive-ca SECRET",
		"backup copy a s3://b --key k --to-credentials SECRET", "setup shop --credentials SECRET",
		"server --config SECRET", "server --data-key SECRET", "server --data-key k --previous-data-key SECRET",
		"server --certs SECRET", "server --oidc-keys SECRET", "server --archive-key SECRET",
		"server --archive-credentials SECRET", "server --archive-ca SECRET", "doctor node --data-key SECRET",
	} {
		r := cli{}.run(t, strings.Fields(strings.Replace(line, "SECRET", secret, 1))...)
		output := r.out + r.stderr
		if r.code == cmdenv.ExitOK || !strings.Contains(output, "looks like a secret") || strings.Contains(output, secret[30:]) {
			t.Errorf("%s: exit %d: %s", line, r.code, output)
		}
	}
	for line, variable := range map[string]string{
		"status": "STARLING_TOKEN_FILE", "status --help": "STARLING_TOKEN_FILE", "health": "STARLING_CERTS",
		"server": "STARLING_CONFIG", "doctor node": "STARLING_CONFIG",
	} {
		r := cli{environ: []string{variable + "=" + secret}}.run(t, strings.Fields(line)...)
		if strings.Contains(r.out+r.stderr, secret[30:]) {
			t.Errorf("%s prints %s: %s%s", line, variable, r.out, r.stderr)
		}
	}
	if created, _ := os.ReadDir("."); len(created) > 0 {
		t.Errorf("the commands have created %v", created)
	}
}
