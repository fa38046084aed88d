// Command report condenses the output of go test -json for ./scripts/test --rest. It prints the
// output of packages and of failed tests, notes (long.Notef), and a line for each skipped test, which go
// test shows only with -v. The exit code of go test decides whether the tests passed.
package main

import (
	"bufio"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"maps"
	"os"
	"slices"
	"strings"

	"github.com/starling-db/starling/test/long"
)

const modulePrefix = "github.com/starling-db/starling/"

func main() {
	if err := report(os.Stdout, os.Stdin); err != nil {
		log.Fatal(err)
	}
}

// event is described by `go doc test2json`.
type event struct{ Action, Package, Test, Output string }

// runningTests holds the output of unfinished tests, keyed by "PACKAGE TEST".
type runningTests map[string][]string

func report(w io.Writer, r io.Reader) error {
	running := runningTests{}
	lines := bufio.NewScanner(r)
	lines.Buffer(nil, 16<<20)
	for lines.Scan() {
		var e event
		if err := json.Unmarshal(lines.Bytes(), &e); err != nil {
			e = event{Output: lines.Text() + "\n"}
		}
		if _, err := io.WriteString(w, running.handle(e)); err != nil {
			return err
		}
	}
	if _, err := io.WriteString(w, running.flush("")); err != nil {
		return err
	}
	return lines.Err()
}

// handle returns the text to print for an event.
func (r runningTests) handle(e event) string {
	name := strings.TrimPrefix(e.Package, modulePrefix) + " " + e.Test
	if e.Test == "" {
		if e.Action == "fail" {
			return r.flush(name) // after a timeout or a crash, tests have no result
		}
		return e.Output
	}
	output := r[name]
	switch e.Action {
	case "output":
		if strings.HasPrefix(e.Output, long.NotePrefix) {
			return e.Output
		}
		r[name] = append(output, e.Output)
	case "pass":
		delete(r, name)
	case "fail":
		delete(r, name)
		return strings.Join(output, "")
	case "skip":
		delete(r, name)
		return describeSkip(name, output)
	}
	return ""
}

// flush removes the tests whose keys have a prefix, and returns their output.
func (r runningTests) flush(prefix string) string {
	var output []string
	for _, name := range slices.Sorted(maps.Keys(r)) {
		if strings.HasPrefix(name, prefix) {
			output = append(output, r[name]...)
			delete(r, name)
		}
	}
	return strings.Join(output, "")
}

// describeSkip returns a line with a skipped test's last message. It omits the tests that -short
// skips, because CI or another part runs them.
func describeSkip(name string, output []string) string {
	var message string
	for _, line := range output {
		if strings.HasPrefix(line, "        ") {
			message += line // the message has several lines
		} else if strings.HasPrefix(line, "    ") {
			message = line
		}
	}
	if strings.Contains(message, long.SkipReason) {
		return ""
	}
	return fmt.Sprintf("skipped: %s: %s\n", name, strings.Join(strings.Fields(message), " "))
}
