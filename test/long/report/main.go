// Command report condenses the output of go test -json for ./scripts/test. Unlike go test, it prints each
// package's result as soon as it is known, notes (long.Notef), and a line for each skipped test. The exit
// code of go test decides whether the tests passed.
//
//	go test -json ./... | report TIMES_FILE
//
// For each test that takes a second or more, it appends a line with the seconds to TIMES_FILE.
package main

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"maps"
	"os"
	"os/signal"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/starling-db/starling/test/long"
)

const modulePrefix = "github.com/starling-db/starling/"

func main() {
	if len(os.Args) != 2 {
		log.Fatal("usage: report TIMES_FILE")
	}
	times, err := os.OpenFile(os.Args[1], os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o600)
	if err != nil {
		log.Fatal(err)
	}
	signal.Ignore(os.Interrupt) // go test exits, and the failures so far are still printed
	if err := errors.Join(report(os.Stdout, times, os.Stdin), times.Close()); err != nil {
		log.Fatal(err)
	}
}

// event is described by `go doc test2json`.
type event struct {
	Time                          time.Time
	Action, Package, Test, Output string
}

func (e event) dir() string { return strings.TrimPrefix(e.Package, modulePrefix) }

func report(w, times io.Writer, r io.Reader) error {
	packages := map[string]*packageRun{}
	lines := bufio.NewScanner(r)
	lines.Buffer(nil, 16<<20)
	for lines.Scan() {
		var e event
		if err := json.Unmarshal(lines.Bytes(), &e); err != nil {
			e = event{Output: lines.Text() + "\n"}
		}
		p := packages[e.Package]
		if p == nil {
			p = &packageRun{running: map[string][]string{}, started: map[string]time.Time{}}
			packages[e.Package] = p
		}
		if _, err := io.WriteString(w, p.handle(e)); err != nil {
			return err
		}
		if took := p.duration(e); took >= time.Second {
			if _, err := fmt.Fprintf(times, "%7.1f s  %s %s\n", took.Seconds(), e.dir(), e.Test); err != nil {
				return err
			}
		}
	}
	for _, name := range slices.Sorted(maps.Keys(packages)) {
		if _, err := io.WriteString(w, packages[name].flush()); err != nil {
			return err
		}
	}
	return lines.Err()
}

// packageRun is the state of one package's tests.
type packageRun struct {
	running map[string][]string // the output of each unfinished test
	started map[string]time.Time
	// failures is printed just before the package's result, so that packages do not interleave.
	failures []string
}

// progressLine matches the lines that say nothing about a result.
var progressLine = regexp.MustCompile(`^(=== (RUN|PAUSE|CONT|NAME) |PASS\n|FAIL\n|\?   \t)`)

// handle returns the text to print for an event.
func (p *packageRun) handle(e event) string {
	switch {
	case progressLine.MatchString(e.Output):
		return ""
	case e.Test == "" && strings.HasPrefix(e.Output, "FAIL\t"):
		return p.flush() + e.Output
	case e.Test == "" || strings.HasPrefix(e.Output, long.NotePrefix):
		return e.Output
	}
	output := p.running[e.Test]
	switch e.Action {
	case "output":
		at := len(output)
		if strings.HasPrefix(e.Output, "--- FAIL: ") {
			at = 0 // the name precedes the messages, as without -json
		}
		p.running[e.Test] = slices.Insert(output, at, e.Output)
	case "pass":
		delete(p.running, e.Test)
	case "fail":
		delete(p.running, e.Test)
		p.failures = append(p.failures, output...)
		return fmt.Sprintf("failed: %s %s\n", e.dir(), e.Test)
	case "skip":
		delete(p.running, e.Test)
		return describeSkip(e.dir()+" "+e.Test, output)
	}
	return ""
}

// duration returns the time of the top-level test that an event ends, or zero. Unlike the time that go test
// reports, it includes parallel subtests.
func (p *packageRun) duration(e event) time.Duration {
	if e.Test == "" || strings.Contains(e.Test, "/") {
		return 0
	}
	switch e.Action {
	case "run", "cont":
		p.started[e.Test] = e.Time
	case "pass", "fail":
		if start, ok := p.started[e.Test]; ok {
			return e.Time.Sub(start)
		}
	}
	return 0
}

// flush returns the output of the failed tests, and of those that a timeout or a crash left unfinished.
func (p *packageRun) flush() string {
	output := p.failures
	for _, name := range slices.Sorted(maps.Keys(p.running)) {
		output = append(output, p.running[name]...)
	}
	p.failures = nil
	clear(p.running)
	return strings.Join(output, "")
}

// describeSkip returns a line with a skipped test's last message. It omits the long tests that were
// not asked for, because CI or another part runs them.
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
