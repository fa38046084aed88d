package lint

import (
	"io/fs"
	"os"
	"regexp"
	"strings"
	"testing"
	"testing/fstest"
)

// The README, and the source of its example program, which CI builds and runs.
const (
	readmePage    = "README.md"
	readmeProgram = "examples/readme/main.go"
	// maxReadmeLines keeps the example short enough to read at a glance.
	maxReadmeLines = 30
)

var goBlock = regexp.MustCompile("(?ms)^```go\n(.*?)^```$")

// TestReadmeProgram checks that the program in the README is identical to readmeProgram.
func TestReadmeProgram(t *testing.T) {
	for _, problem := range checkReadme(os.DirFS("../..")) {
		t.Error(problem)
	}
}

func checkReadme(fsys fs.FS) (problems []string) {
	page, err := fs.ReadFile(fsys, readmePage)
	if err != nil {
		return []string{err.Error()}
	}
	program, err := fs.ReadFile(fsys, readmeProgram)
	if err != nil {
		return []string{err.Error()}
	}
	blocks := goBlock.FindAllSubmatch(page, -1)
	if len(blocks) != 1 {
		return []string{readmePage + ": want one Go code block, a copy of " + readmeProgram}
	}
	if string(blocks[0][1]) != string(program) {
		problems = append(problems, readmePage+": the Go code block differs from "+readmeProgram)
	}
	if strings.Count(string(program), "\n") > maxReadmeLines {
		problems = append(problems, readmeProgram+": too long for the README")
	}
	return problems
}

// TestCheckReadme tests checkReadme on valid and invalid sample pages.
func TestCheckReadme(t *testing.T) {
	const program = "package main\n\nfunc main() {}\n"
	long := strings.Repeat("// more\n", maxReadmeLines) + program
	for _, c := range []struct{ name, page, program, want string }{
		{"identical", "# A\n```go\n" + program + "```\nmore\n```sh\nls\n```\n", program, ""},
		{"different", "```go\n" + program + "\n```\n", program, "differs from"},
		{"none", "```sh\nls\n```\n", program, "want one"},
		{"two", strings.Repeat("```go\n"+program+"```\n", 2), program, "want one"},
		{"long", "```go\n" + long + "```\n", long, "too long"},
	} {
		got := strings.Join(checkReadme(fstest.MapFS{
			readmePage: {Data: []byte(c.page)}, readmeProgram: {Data: []byte(c.program)},
		}), "\n")
		if c.want == "" && got != "" || !strings.Contains(got, c.want) {
			t.Errorf("%s: %q, want %q", c.name, got, c.want)
		}
	}
	if len(checkReadme(fstest.MapFS{})) == 0 {
		t.Error("a missing README was not reported")
	}
}
