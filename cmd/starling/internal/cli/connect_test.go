package cli

import (
	"strings"
	"testing"

	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
)

func TestCannotConnect(t *testing.T) {
	r := cli{}.run(t, "get", "k", "--addr", unusedAddr(t), "--timeout", "2s")
	if r.code != cmdenv.ExitConnect || !strings.Contains(r.stderr, "starling dev") {
		t.Fatalf("exit %d: %s", r.code, r.stderr)
	}
	if r := (cli{}).run(t, "version"); r.code != cmdenv.ExitOK || !strings.HasPrefix(r.out, "starling ") {
		t.Fatalf("%+v", r)
	} else if flag := (cli{}).run(t, "--version"); flag != r {
		t.Fatalf("--version: %+v", flag)
	}
	if r := (cli{}).run(t); r.code != cmdenv.ExitOK || !strings.Contains(r.out, "Item Commands") {
		t.Fatalf("%+v", r)
	}
}
