//go:build unix

package compat

import (
	"bufio"
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/test/compat/release"
	"github.com/starling-db/starling/test/proctest"
)

// apiLinePattern matches a request in a script of testdata/api:
//
//	METHOD PATH [Header:value]... [BODY]
//	DDB OPERATION [Header:value]... BODY
//	STREAMS OPERATION [Header:value]... BODY
//
// A relative PATH starts at /v1/buckets/. Two headers instruct the test: Await:TEXT repeats the
// request until the response contains TEXT, and Save:NAME stores a header or a JSON string of the
// response as $NAME. Save:NAME=VARIABLE stores it as $VARIABLE.
var apiLinePattern = regexp.MustCompile(`^(\S+) (\S+)((?: [A-Z][\w-]+:\S+)*) ?(.*)$`)

// endsScript reports whether line is a heading from which r skips the rest of a script.
func endsScript(r release.Release, line string) bool {
	return line == "# From release 0.4." && !r.HasPlacements || line == "# From release 0.5." && !r.HasQuotas ||
		line == "# From release 0.6." && !r.HasRetryMarks || line == "# From release 0.7." && !r.HasStrictBuckets
}

// targetPrefixes maps the methods of a script to the prefixes of their X-Amz-Target headers.
var targetPrefixes = map[string]string{"DDB": "DynamoDB_20120810.", "STREAMS": "DynamoDBStreams_20120810."}

// apiSession sends requests to the API port of a node.
type apiSession struct {
	t      *testing.T
	client *http.Client
	url    string
	vars   map[string]string
}

// runScript runs the part of a script of testdata/api that r supports. It returns a transcript, in which
// each request is followed by a line with its response as JSON.
func (s *apiSession) runScript(r release.Release, name string) string {
	var transcript strings.Builder
	for line := range strings.Lines(readFile(s.t, filepath.Join("testdata", "api", name+".txt"))) {
		line = strings.TrimSpace(line)
		if endsScript(r, line) {
			break
		}
		if line != "" && !strings.HasPrefix(line, "#") {
			fmt.Fprintf(&transcript, "%s\n%s\n", line, s.runLine(line))
		}
	}
	return transcript.String()
}

func (s *apiSession) runLine(line string) string {
	deadline := time.Now().Add(2 * proctest.WaitTimeout)
	for {
		request := s.newRequest(line)
		response, body := s.send(request)
		if strings.Contains(body, request.Header.Get("Await")) {
			s.save(request.Header.Get("Save"), response.Header, body)
			return describeResponse(s.t, response, body)
		}
		if time.Now().After(deadline) {
			s.t.Fatalf("%s: the response is still %s", line, body)
		}
		time.Sleep(250 * time.Millisecond)
	}
}

func (s *apiSession) newRequest(line string) *http.Request {
	parts := apiLinePattern.FindStringSubmatch(os.Expand(line, func(name string) string { return s.vars[name] }))
	method, path, headers, body := parts[1], parts[2], parts[3], parts[4]
	if prefix, ok := targetPrefixes[method]; ok {
		headers += " Content-Type:application/x-amz-json-1.0 X-Amz-Target:" + prefix + path
		method = http.MethodPost
		path = "/"
	}
	if !strings.HasPrefix(path, "/") {
		path = "/v1/buckets/" + path
	}
	request, err := http.NewRequestWithContext(s.t.Context(), method, s.url+path, strings.NewReader(body))
	must(s.t, err)
	request.Close = true
	for header := range strings.FieldsSeq(headers) {
		name, value, _ := strings.Cut(header, ":")
		request.Header.Set(name, value)
	}
	return request
}

func (s *apiSession) send(request *http.Request) (_ *http.Response, body string) {
	response, err := s.client.Do(request)
	must(s.t, err)
	defer response.Body.Close()
	if strings.HasPrefix(response.Header.Get("Content-Type"), "text/event-stream") {
		return response, s.readUntilChange(response.Body)
	}
	text, err := io.ReadAll(response.Body)
	must(s.t, err)
	return response, string(text)
}

// readUntilChange returns the events of a watch up to the first change, as a JSON object that maps
// the name of each event to its data. For an item's history, it returns the last entry.
func (s *apiSession) readUntilChange(stream io.Reader) string {
	events := map[string]any{}
	var name string
	for lines := bufio.NewScanner(stream); events["change"] == nil && name != "end" && lines.Scan(); {
		field, value, _ := strings.Cut(lines.Text(), ": ")
		switch field {
		case "event":
			name = value
		case "data":
			events[name] = parseIfJSON(value)
		}
	}
	delete(events, "notice") // notices depend on when the node started
	text, err := json.Marshal(events)
	must(s.t, err)
	return string(text)
}

func (s *apiSession) save(name string, header http.Header, body string) {
	if name == "" {
		return
	}
	name, variable, _ := strings.Cut(name, "=")
	variable = cmp.Or(variable, name)
	s.vars[variable] = header.Get(name)
	if found := regexp.MustCompile(`"` + name + `":"([^"]*)"`).FindStringSubmatch(body); found != nil {
		s.vars[variable] = found[1]
	}
	if s.vars[variable] == "" {
		s.t.Fatalf("the response has no %s: %s", name, body)
	}
}

func readFile(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	must(t, err)
	return string(text)
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
