package cli

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/internal/base/keyfile"
)

func TestDataKeyIsCreatedOnce(t *testing.T) {
	path := filepath.Join(t.TempDir(), "data.key")
	r := cli{}.run(t, "data-key", path)
	key, err := keyfile.Data.Read(path)
	if err != nil || r.code != cmdenv.ExitOK || r.out != keyfile.Fingerprint(key)+"\n" || !strings.Contains(r.stderr, "keep a copy") {
		t.Fatalf("exit %d: %s%s; reading the key returned %v", r.code, r.out, r.stderr, err)
	}
	want := `{"fingerprint":"` + keyfile.Fingerprint(key) + `","new_key":false}` + "\n"
	if got := (cli{}).mustRun(t, "data-key", path, "-o", "json"); got != want {
		t.Errorf("the second call printed %q, want %q", got, want)
	}
}
