//go:build unix

package manual

import (
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/starling-db/starling/test/long"
	"github.com/starling-db/starling/test/proctest"
)

const root = "../.."

func TestMain(m *testing.M) {
	m.Run()
	if err := proctest.RemoveBinary(); err != nil {
		fmt.Fprintln(os.Stderr, err)
	}
}

// TestExamples compiles the Go examples of each page, and runs its commands and programs. A page gets a
// new dev cluster, unless it has an entry in situations.
func TestExamples(t *testing.T) {
	long.Test(t)
	t.Parallel()
	for _, page := range listPages(t) {
		examples := slices.DeleteFunc(readExamples(t, page), func(e example) bool {
			return !slices.Equal(testsOf(page, e), []string{"TestExamples"})
		})
		if len(examples) == 0 {
			continue
		}
		t.Run(pageName(page), func(t *testing.T) {
			t.Parallel()
			if err := compileFragments(t, page, examples); err != nil {
				t.Error(err)
			}
			commands := slices.DeleteFunc(examples, func(e example) bool { return e.language == "go" && !e.isProgram() })
			switch {
			case page == tourPage:
				runTour(t, commands)
			case situations[page] != nil:
				follow(t, page, commands, situations[page])
			case len(commands) > 0:
				follow(t, page, commands, func(r *reader) { r.startDev() })
			}
		})
	}
}

// listPages returns the README and all pages in docs.
func listPages(t *testing.T) []string {
	pages := []string{"README.md"}
	err := fs.WalkDir(os.DirFS(root), "docs", func(name string, _ fs.DirEntry, err error) error {
		if path.Ext(name) == ".md" {
			pages = append(pages, name)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return pages
}

func pageName(page string) string { return strings.TrimSuffix(path.Base(page), ".md") }

func readExamples(t *testing.T, page string) []example {
	text, err := os.ReadFile(filepath.Join(root, page))
	if err != nil {
		t.Fatal(err)
	}
	examples, err := parseExamples(string(text))
	if err != nil {
		t.Fatalf("%s: %v", page, err)
	}
	return examples
}

// startTerminal starts a shell that has the starling command, and the repository's path in $checkout.
func startTerminal(t *testing.T, env ...string) *shell {
	binary, err := proctest.Binary()
	if err != nil {
		t.Fatal(err)
	}
	checkout, err := filepath.Abs(root)
	if err != nil {
		t.Fatal(err)
	}
	return startShell(t, append(env, "PATH="+filepath.Dir(binary)+":"+os.Getenv("PATH"), "checkout="+checkout, "TZ=UTC")...)
}

// startDevShell starts a dev cluster and a shell in which starling uses it. The replacer turns the
// default addresses into those of the cluster.
func startDevShell(t *testing.T) (*shell, *strings.Replacer) {
	dev := proctest.StartDev(t)
	s := startTerminal(t, "STARLING_ADDR="+dev.ClientAddr)
	return s, strings.NewReplacer("127.0.0.1:7400", dev.ClientAddr, "127.0.0.1:7404", dev.APIAddr)
}

// runExamples runs a page's commands and programs in order, and returns their output.
func runExamples(t *testing.T, s *shell, page string, examples []example, changes *strings.Replacer) (all string) {
	for _, e := range examples {
		if e.notRun || e.language != "sh" && !e.isProgram() {
			continue
		}
		e.code = changes.Replace(e.code)
		if address := outsideAddress(e.code); address != "" {
			t.Fatalf("%s:%d: the example would reach %s; replace the address, or mark the example", page, e.line, address)
		}
		if e.isProgram() {
			binary, err := compile(t, fmt.Sprintf("//line %s:%d\n%s", page, e.line, e.code))
			if err != nil {
				t.Fatal(err)
			}
			e.code = "'" + binary + "'"
		}
		output, err := s.run(t, e)
		if err != nil {
			t.Errorf("%s:%d: %v\nThe example printed:\n%s", page, e.line, err, output)
		}
		all += output
	}
	return all
}
