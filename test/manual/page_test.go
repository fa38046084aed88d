//go:build unix

package manual

import (
	"errors"
	"fmt"
	"reflect"
	"regexp"
	"strconv"
	"strings"
	"testing"
)

// example is a code block of a page.
type example struct {
	line     int // of the code's first line
	language string
	code     string
	output   string // the text block that follows, if it is to be compared

	notRun       bool   // by the test that runs the rest of its page
	runBy        string // the test that runs it instead
	endless      bool   // runs until it is interrupted
	exitCode     int
	declarations string // what a Go fragment assumes
}

func (e example) isProgram() bool {
	return e.language == "go" && packageClause.MatchString(e.code)
}

var (
	packageClause = regexp.MustCompile(`(?m)^package main$`)
	// codeBlock captures a block's marker, indentation, language and code.
	codeBlock = regexp.MustCompile("(?m)^(?: *<!-- (.*) -->\n+)?( *)```(.*)\n((?s).*?)^ *```$")
)

// parseExamples returns the examples of a Markdown page.
func parseExamples(page string) (examples []example, err error) {
	previousEnd := 0 // of the last example
	for _, span := range codeBlock.FindAllStringSubmatchIndex(page, -1) {
		m := codeBlock.FindStringSubmatch(page[span[0]:span[1]])
		marker, indentation := m[1], m[2]
		e := example{
			line:     1 + strings.Count(page[:span[8]], "\n"),
			language: m[3],
			code:     strings.ReplaceAll("\n"+m[4], "\n"+indentation, "\n")[1:],
		}
		switch e.language {
		case "sh", "go", "python", "js", "java":
			err = e.applyMarker(marker)
			examples = append(examples, e)
			previousEnd = span[1]
		case "text":
			followsExample := len(examples) > 0 && strings.TrimSpace(page[previousEnd:span[0]]) == ""
			if followsExample && marker != "output varies" {
				examples[len(examples)-1].output = e.code
			}
		case "", "bash", "shell", "console", "golang", "py", "javascript":
			err = errors.New("label the block sh, go, python, js or text")
		}
		if err != nil {
			return nil, fmt.Errorf("line %d: %w", e.line, err)
		}
	}
	return examples, nil
}

func (e *example) applyMarker(marker string) (err error) {
	switch {
	case marker == "":
	case marker == "runs until interrupted":
		e.endless = true
	case strings.HasPrefix(marker, "not run: "):
		e.notRun = true
	case strings.HasPrefix(marker, "run by "):
		e.notRun, e.runBy = true, strings.TrimPrefix(marker, "run by ")
	case strings.HasPrefix(marker, "exit code "):
		e.exitCode, err = strconv.Atoi(strings.TrimPrefix(marker, "exit code "))
	case strings.HasPrefix(marker, "go: "):
		e.declarations = strings.TrimPrefix(marker, "go: ")
	default:
		err = fmt.Errorf("unknown marker %q", marker)
	}
	return err
}

func TestParseExamples(t *testing.T) {
	fences := strings.NewReplacer("~", "```")
	got, err := parseExamples(fences.Replace(
		"~sh\na\n~\n\n~text\nA\n~\n" +
			"<!-- exit code 4 -->\n~sh\nb\n~\nProse.\n~text\nB\n~\n" +
			"- List:\n  ~go\n  c\n  ~\n<!-- output varies -->\n~text\nC\n~\n" +
			"<!-- not run: needs TLS -->\n~sh\nd\n~\n" +
			"<!-- run by TestE -->\n~sh\ne\n~\n"))
	want := []example{
		{line: 2, language: "sh", code: "a\n", output: "A\n"},
		{line: 10, language: "sh", code: "b\n", exitCode: 4},
		{line: 18, language: "go", code: "c\n"},
		{line: 26, language: "sh", code: "d\n", notRun: true},
		{line: 30, language: "sh", code: "e\n", notRun: true, runBy: "TestE"},
	}
	if err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, %v; want %+v", got, err, want)
	}
	for _, page := range []string{"~bash\na\n~", "~\na\n~", "<!-- not run -->\n~sh\na\n~"} {
		if _, err := parseExamples(fences.Replace(page)); err == nil {
			t.Errorf("%q was accepted", page)
		}
	}
}
