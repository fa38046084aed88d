//go:build unix

package lint

import (
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"
)

// TestVersionIsConsistent checks that the scripts read node.Version, and that the chart and the
// libraries, which can be installed straight from the sources, repeat it.
func TestVersionIsConsistent(t *testing.T) {
	out, err := exec.Command("bash", "../../scripts/version").Output()
	if err != nil {
		t.Fatal(err)
	}
	version := strings.TrimSpace(string(out))
	if !regexp.MustCompile(`^\d+\.\d+\.\d+(-[\w.]+)?$`).MatchString(version) {
		t.Fatalf("scripts/version printed %q, want a version such as 1.2.0", out)
	}
	for _, c := range []struct{ file, line string }{
		{"node/version.go", `var Version = "` + version + `"`},
		{"deploy/helm/Chart.yaml", "version: " + version},
		{"deploy/helm/Chart.yaml", `appVersion: "` + version + `"`},
		{"clients/python/pyproject.toml", `version = "` + version + `"`},
		{"clients/javascript/package.json", `  "version": "` + version + `",`},
		{"package.json", `  "version": "` + version + `",`},
	} {
		text, err := os.ReadFile("../../" + c.file)
		if err != nil {
			t.Fatal(err)
		}
		if !strings.Contains(string(text), "\n"+c.line+"\n") {
			t.Errorf("%s lacks the line %s", c.file, c.line)
		}
	}
}
