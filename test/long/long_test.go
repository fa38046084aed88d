package long

import (
	"flag"
	"os"
	"os/exec"
	"strings"
	"testing"
)

var _ = flag.Int("seeds", 0, "stands for the flags that tests define")

func TestLongTestsRunOnlyWhenAskedFor(t *testing.T) {
	const childVariable = "LONG_TEST_CHILD"
	if os.Getenv(childVariable) != "" {
		Test(t)
		return
	}
	for args, want := range map[string]string{
		"":                         "--- SKIP",
		"-test.count=2 -test.run=": "--- SKIP",
		"-test.run=AskedFor":       "--- PASS",
		"-seeds=3":                 "--- PASS",
		"-test.run=. -test.short":  "--- SKIP",
		"-seeds=3 -test.short":     "--- SKIP",
	} {
		cmd := exec.CommandContext(t.Context(), os.Args[0], strings.Fields("-test.v "+args)...)
		cmd.Env = append(os.Environ(), childVariable+"=1")
		if out, err := cmd.CombinedOutput(); err != nil || !strings.Contains(string(out), want) {
			t.Errorf("%q: got %v and\n%s\nwant %s", args, err, out, want)
		}
	}
}
