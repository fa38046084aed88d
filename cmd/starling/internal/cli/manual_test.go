package cli

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

var (
	shellBlock   = regexp.MustCompile("(?ms)^ *```sh\n(.*?)^ *```$")
	shellComment = regexp.MustCompile(`(?m)(^|\s)#.*$`)
	// commandPrefix matches what can precede the binary's name in a command.
	commandPrefix = regexp.MustCompile(`(go run \./cmd/|kubectl exec .*? -- /|sudo -u starling |\./)starling `)
	// fileDescriptor matches the start of a redirection such as 2>log.
	fileDescriptor = regexp.MustCompile(` \d>`)
)

// TestManualCommandsAreValid parses the commands in the manual's examples. That includes those that test/manual
// cannot run, because they need Kubernetes or a cloud account.
func TestManualCommandsAreValid(t *testing.T) {
	const root = "../../../../"
	pages, err := filepath.Glob(root + "docs/*/*.md")
	if len(pages) == 0 {
		t.Fatalf("no pages: %v", err)
	}
	for _, page := range append(pages, root+"README.md") {
		text, err := os.ReadFile(page)
		if err != nil {
			t.Fatal(err)
		}
		for _, block := range shellBlock.FindAllStringSubmatch(string(text), -1) {
			code := commandPrefix.ReplaceAllString(shellComment.ReplaceAllString(block[1], ""), "starling ")
			code = fileDescriptor.ReplaceAllString(strings.ReplaceAll(code, " ...", ""), " >")
			for _, line := range exampleCommands(code) {
				if err := checkCommandLine(line); err != nil {
					t.Errorf("%s: %q: %v", strings.TrimPrefix(page, root), line, err)
				}
			}
		}
	}
}
