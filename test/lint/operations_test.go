package lint

import (
	"fmt"
	"go/ast"
	"go/token"
	"io/fs"
	"os"
	"strconv"
	"strings"
	"testing"
	"testing/fstest"
)

// troubleshootingPage quotes product messages in its tables that have a "Message" column.
const troubleshootingPage = "docs/operate/troubleshooting.md"

// TestDocumentedMessagesExist checks that every message quoted in the troubleshooting guide occurs
// in the code.
func TestDocumentedMessagesExist(t *testing.T) {
	root := os.DirFS("../..")
	sources, err := parseSources(root)
	if err != nil {
		t.Fatal(err)
	}
	for _, problem := range checkMessages(root, troubleshootingPage, sources) {
		t.Error(problem)
	}
}

// checkMessages reports quoted messages that no string literal contains. "…" stands for a variable
// part of a message, and the parts around it are checked separately.
func checkMessages(fsys fs.FS, page string, sources []source) (problems []string) {
	text, err := fs.ReadFile(fsys, page)
	if err != nil {
		return []string{err.Error()}
	}
	literals := stringLiterals(sources)
	rows, inTable := 0, false
	for n, line := range strings.Split(string(text), "\n") {
		first, _, row := strings.Cut(strings.TrimPrefix(line, "| "), " | ")
		if inTable = row && (inTable || first == "Message"); !inTable {
			continue
		}
		rows++
		for _, q := range inlineCode.FindAllStringSubmatch(first, -1) {
			for part := range strings.SplitSeq(q[1], "…") {
				if !strings.Contains(literals, strings.TrimSpace(part)) {
					problems = append(problems, fmt.Sprintf("%s:%d: no string literal contains %q", page, n+1, part))
				}
			}
		}
	}
	if rows == 0 {
		problems = append(problems, page+": no table of messages")
	}
	return problems
}

// stringLiterals returns all string literals of the product code, separated by newlines.
func stringLiterals(sources []source) string {
	var all strings.Builder
	for _, s := range sources {
		if s.isTest() || isTestHelper(s.dir()) {
			continue
		}
		ast.Inspect(s.file, func(n ast.Node) bool {
			if literal, ok := n.(*ast.BasicLit); ok && literal.Kind == token.STRING {
				if text, err := strconv.Unquote(literal.Value); err == nil {
					all.WriteString(text + "\n")
				}
			}
			return true
		})
	}
	return all.String()
}

// TestCheckMessages tests checkMessages on sample pages with at most one problem each.
func TestCheckMessages(t *testing.T) {
	const head = "| Message | Action |\n| --- | --- |\n"
	for _, c := range []struct{ page, want string }{
		{head + "| `the disk of … is full` | free space |\n\n| `table` | of other things |\n", ""},
		{head + "| `the disk of … is empty` | free space |", `:3: no string literal contains " is empty"`},
		{head + "| `the disc of … is full` | free space |", "no string literal contains"},
		{"| `x` | y |", "no table of messages"},
	} {
		fsys := fstest.MapFS{
			troubleshootingPage: {Data: []byte(c.page)},
			"node/a.go":         {Data: []byte("package node\n\nvar full = \"the disk of %s is full\"\n")},
			"node/a_test.go": {
				Data: []byte("package node\n\nvar empty = \"the disk of %s is empty\"\n"),
			},
		}
		sources, err := parseSources(fsys)
		if err != nil {
			t.Fatal(err)
		}
		problems := strings.Join(checkMessages(fsys, troubleshootingPage, sources), "\n")
		if c.want == "" && problems != "" || c.want != "" && !strings.Contains(problems, c.want) {
			t.Errorf("%q: got %q, want %q", c.page, problems, c.want)
		}
	}
}
