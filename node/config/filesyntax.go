package config

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"regexp"
	"sort"
	"strconv"
	"strings"
	"unicode/utf8"

	"go.yaml.in/yaml/v3"

	"github.com/starling-db/starling/internal/base/textfile"
)

var (
	// yaml12Directive matches a version directive that the parser rejects, although it reads YAML 1.2.
	yaml12Directive = regexp.MustCompile(`(?m)^%YAML[ \t]+1\.2\b`)
	// jsonString matches a string in a valid JSON document.
	jsonString = regexp.MustCompile(`"([^"\\]|\\.)*"`)
	// slashComment matches a line with a JavaScript comment, which some editors allow in JSON.
	slashComment = regexp.MustCompile(`(?m)^\s*//`)
	// parserErrorPrefix matches the part of a parser error that syntaxError replaces.
	parserErrorPrefix = regexp.MustCompile(`^yaml: (line \d+: )?`)
)

// parseDocument parses a whole file and returns the root of its only nonempty document, or nil if
// there is none. Several documents are an error, because they may describe different nodes.
func parseDocument(path string, raw []byte) (*yaml.Node, error) {
	text, err := textfile.Decode(raw)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	text = yaml12Directive.ReplaceAll(text, []byte("%YAML 1.1"))
	if json.Valid(text) && utf8.Valid(text) {
		text = jsonString.ReplaceAllFunc(text, requoteJSONString)
	}
	roots, err := nonemptyDocuments(text)
	switch {
	case err != nil:
		return nil, syntaxError(path, text, err)
	case len(roots) == 0:
		return nil, nil
	case len(roots) > 1:
		return nil, fmt.Errorf(`%sfound a second YAML document: remove it, or remove the "---" before it`,
			position(path, roots[1].Line))
	}
	return roots[0], nil
}

// requoteJSONString removes the JSON escapes that the YAML parser rejects: "\/" and surrogate pairs.
func requoteJSONString(quoted []byte) []byte {
	var s string
	if err := json.Unmarshal(quoted, &s); err != nil {
		return quoted
	}
	return strconv.AppendQuote(nil, s)
}

func nonemptyDocuments(text []byte) ([]*yaml.Node, error) {
	var roots []*yaml.Node
	decoder := yaml.NewDecoder(bytes.NewReader(text))
	for {
		var document yaml.Node
		err := decoder.Decode(&document)
		if errors.Is(err, io.EOF) {
			return roots, nil
		}
		if err != nil {
			return nil, err
		}
		root := document.Content[0]
		emptyMapping := root.Kind == yaml.MappingNode && len(root.Content) == 0
		if !emptyMapping && !isNull(root) {
			roots = append(roots, root)
		}
	}
}

// syntaxError adds a position and advice to a parser error. The parser often reports no line, or the
// start of the enclosing block, so this searches for the shortest prefix that fails in the same way.
func syntaxError(path string, text []byte, cause error) error {
	describe := func(err error) string { return parserErrorPrefix.ReplaceAllString(err.Error(), "") }
	problem := describe(cause)
	lines := bytes.SplitAfter(text, []byte("\n"))
	i := sort.Search(len(lines)-1, func(i int) bool {
		_, err := nonemptyDocuments(bytes.Join(lines[:i+1], nil))
		return err != nil && describe(err) == problem
	})
	line := string(lines[i])
	switch {
	case !utf8.ValidString(line) || strings.Contains(line, "\x00"):
		problem += ": save the file as UTF-8"
	case strings.HasPrefix(strings.TrimLeft(line, " "), "\t"):
		problem += ": indent with spaces, not tabs"
	case strings.Contains(line, "]:"):
		problem += ": put IPv6 addresses in quotes"
	case strings.Contains(problem, "<document start>"):
		problem = `text after the end of the document: indent all keys equally, and put nothing after "..." or "}"`
	case strings.HasPrefix(line, "```"):
		problem += ": remove the Markdown code fence"
	case bytes.Contains(text, []byte(":\u00a0")):
		problem += ": the file has a no-break space (U+00A0) after a colon"
	case slashComment.Match(text):
		problem += ": comments start with #, not //"
	}
	return fmt.Errorf("%sinvalid YAML: %s", position(path, i+1), problem)
}
