//go:build unix

package manual

import (
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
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

// TestExamples compiles the Go examples of each page, and runs its commands and programs against a
// new dev cluster.
func TestExamples(t *testing.T) {
	long.Test(t)
	for _, dir := range []string{"docs/start", "docs/develop"} {
		pages, err := fs.Glob(os.DirFS(root), dir+"/*.md")
		if len(pages) == 0 {
			t.Fatalf("no pages in %s: %v", dir, err)
		}
		for _, page := range pages {
			t.Run(strings.TrimSuffix(path.Base(page), ".md"), func(t *testing.T) {
				t.Parallel()
				examples := readExamples(t, page)
				if err := compileFragments(t, page, examples); err != nil {
					t.Error(err)
				}
				if page == tourPage {
					runTour(t, examples)
					return
				}
				s, addresses := startDevShell(t)
				runExamples(t, s, page, examples, addresses)
			})
		}
	}
}

func TestMultiDatacenterGuide(t *testing.T) {
	long.Test(t)
	const page = "docs/operate/multi-datacenter.md"
	s, addresses := startDevShell(t, "--datacenters", "2")
	runExamples(t, s, page, readExamples(t, page), addresses)
}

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

// startDevShell starts a dev cluster and a shell in which starling uses it. The replacer turns the
// default addresses into those of the cluster.
func startDevShell(t *testing.T, flags ...string) (*shell, *strings.Replacer) {
	dev := proctest.StartDev(t, flags...)
	s := startShell(t, "STARLING_ADDR="+dev.ClientAddr, "PATH="+filepath.Dir(dev.Binary)+":"+os.Getenv("PATH"),
		"AWS_EC2_METADATA_DISABLED=true", "TZ=UTC")
	return s, strings.NewReplacer("127.0.0.1:7400", dev.ClientAddr, "127.0.0.1:7404", dev.APIAddr)
}

// runExamples runs a page's commands and programs in order, and returns their output.
func runExamples(t *testing.T, s *shell, page string, examples []example, changes *strings.Replacer) (all string) {
	for _, e := range examples {
		e.code = changes.Replace(e.code)
		if e.isProgram() {
			binary, err := compile(t, fmt.Sprintf("//line %s:%d\n%s", page, e.line, e.code))
			if err != nil {
				t.Fatal(err)
			}
			e.language = "sh"
			e.code = "'" + binary + "'"
		}
		if e.language != "sh" || e.notRun {
			continue
		}
		output, err := s.run(t, e)
		if err != nil {
			t.Errorf("%s:%d: %v\nThe example printed:\n%s", page, e.line, err, output)
		}
		all += output
	}
	return all
}
