package cli

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/test/memcluster"
)

func TestSessionFile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, dir := cli{cluster: memcluster.Start(t, 1)}, t.TempDir()
		expect := func(code int, line, file string) string {
			t.Helper()
			file = filepath.Join(dir, file)
			if r := c.run(t, append(strings.Fields(line), "--session", file)...); r.code != code {
				t.Errorf("%s: exit code %d, want %d: %s", line, r.code, code, r.stderr)
			}
			text, _ := os.ReadFile(file) // empty if the file is missing
			return string(text)
		}
		// Each command accesses a new item, so it must make the session token longer.
		tokens := map[string]string{}
		extend := func(code int, line, file string) {
			t.Helper()
			before := tokens[file]
			if tokens[file] = expect(code, line, file); len(tokens[file]) <= len(before) {
				t.Errorf("%s changed the token from %q to %q", line, before, tokens[file])
			}
		}
		for _, line := range []string{
			"set a 1", "put b 1", "delete c", "counter add n 1", "counter subtract o 1",
			"element add s x", "element remove s y", "map set m f 1", "map remove m g",
		} {
			extend(cmdenv.ExitOK, line, "writer")
		}
		for _, line := range []string{"get a", "counter get n", "element has s x", "map get m f"} {
			extend(cmdenv.ExitOK, line, "reader")
		}
		extend(cmdenv.ExitNotFound, "get c", "reader")

		for _, line := range []string{"get a b", "map get m", "element list s", "scan"} {
			expect(cmdenv.ExitUsage, line, "reader")
		}
		expect(cmdenv.ExitUsage, "set z 1", "missing/file")
		if err := os.WriteFile(filepath.Join(dir, "notes"), []byte("text"), 0o600); err != nil {
			t.Fatal(err)
		}
		if text := expect(cmdenv.ExitUsage, "set z 1", "notes"); text != "text" {
			t.Errorf("a file without a token was overwritten with %q", text)
		}
		expect(cmdenv.ExitNotFound, "get z", "reader")
	})
}
