//go:build unix

package manual

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// claims lists the tests that run all examples of a page in some languages. An entry without tests
// exempts the page.
var claims = []struct{ page, languages, tests string }{
	{"README.md", "sh", "TestReadme"},
	{"README.md", "python", "TestLibraries"},
	{"docs/develop/data-modeling.md", "python", "TestLibraries"},
	{"docs/develop/javascript.md", "js", "TestLibraries"},
	{"docs/develop/python.md", "python", "TestLibraries"},
	{"docs/develop/queries.md", "python", "TestLibraries"},
	{"docs/develop/testing.md", "python js", "TestExampleApplications"},
	{"docs/operate/certificates.md", "sh", "TestSecurityPage"},
	{"docs/operate/monitoring.md", "sh", "TestMonitoringPage"},
	{"docs/operate/production.md", "sh python", "TestProductionPage TestProductionLater TestProductionStolenLaptop TestProductionEvents"},
	{"docs/operate/security.md", "sh", "TestSecurityPage"},

	{"docs/internals/testing.md", "sh go", ""},      // it shows how to write and run tests
	{"docs/operate/kubernetes.md", "sh python", ""}, // it needs Kubernetes
	{"docs/reference/benchmarks.md", "sh", ""},      // it runs benchmarks
}

// testsOf returns the tests that run an example. For an example that is neither exempt nor claimed,
// that is TestExamples.
func testsOf(page string, e example) []string {
	if e.notRun {
		return strings.Fields(e.runBy)
	}
	for _, c := range claims {
		if c.page == page && slices.Contains(strings.Fields(c.languages), e.language) {
			return strings.Fields(c.tests)
		}
	}
	return []string{"TestExamples"}
}

// TestCIRunsEveryExample fails for an example that no test of CI runs, unless it is exempt.
func TestCIRunsEveryExample(t *testing.T) {
	pages, inCI := listPages(t), longTestsOfCI(t)
	for _, page := range pages {
		for _, e := range readExamples(t, page) {
			for _, test := range testsOf(page, e) {
				if test == "TestExamples" && e.language != "sh" && e.language != "go" {
					t.Errorf("%s:%d: no test runs this %s example; see test/manual/README.md", page, e.line, e.language)
				} else if !slices.Contains(inCI, test) {
					t.Errorf("%s:%d: CI does not run %s; add it to test/long/ci.txt", page, e.line, test)
				}
			}
		}
	}
	for _, c := range claims {
		if !slices.Contains(pages, c.page) {
			t.Errorf("claims lists %s, which does not exist", c.page)
		}
	}
}

// longTestsOfCI returns the tests that ci.txt names, and those of test/dynamodb that scripts/test selects.
func longTestsOfCI(t *testing.T) []string {
	read := func(name string) string {
		text, err := os.ReadFile(filepath.Join(root, name))
		if err != nil {
			t.Fatal(err)
		}
		return string(text)
	}
	tests := regexp.MustCompile(`(?m)\bTest\w+$`).FindAllString(read("test/long/ci.txt"), -1)
	dynamoDB := regexp.MustCompile(`(?m)^ci_dynamodb='\^Test\((.*)\)\$'$`).FindStringSubmatch(read("scripts/test"))
	if dynamoDB == nil {
		t.Fatal("scripts/test does not set ci_dynamodb to a list of tests")
	}
	for name := range strings.SplitSeq(dynamoDB[1], "|") {
		tests = append(tests, "Test"+name)
	}
	return tests
}
