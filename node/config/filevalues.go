package config

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v3"
)

var (
	// switchKeys lists the settings that can be "off". YAML 1.1 tools rewrite off as false and on as
	// true, so the file accepts booleans for them.
	switchKeys = []string{"pprof", "console", "insecure", "auto-join", "wipe-and-rejoin", "tls", "client-tls", "auth",
		"hedge", "drills", "encrypted-volumes", "peer-compression", "wait-when-removed"}
	// nameKeys lists the settings whose values may look like numbers or dates. Other strings must
	// then be quoted: "audit-log: 0" is unlikely to mean a file named 0.
	nameKeys = []string{"name", "zone", "cluster"}
)

// yamlValueToText converts a YAML value to the setting's text form.
func (s setting) yamlValueToText(n *yaml.Node) (string, error) {
	if n.Kind != yaml.SequenceNode || s.kind != kindList {
		return s.yamlScalarToText(n)
	}
	if err := checkTag(n); err != nil {
		return "", err
	}
	parts := make([]string, len(n.Content))
	for i, entry := range n.Content {
		part, err := s.yamlScalarToText(resolveAlias(entry))
		if err != nil {
			return "", fmt.Errorf("entry %d: %w", i+1, err)
		}
		parts[i] = part
	}
	return formatList(parts), nil
}

func (s setting) yamlScalarToText(n *yaml.Node) (string, error) {
	value, err := decodeScalar(n)
	if err != nil {
		return "", err
	}
	text, isString := value.(string)
	if !isString {
		text = n.Value
	}
	text = trimFinalNewlines(text)
	_, isBool := value.(bool)
	switch {
	case slices.Contains(switchKeys, s.key):
		return booleanToOnOff(text), nil
	case isString:
		return text, nil
	case s.kind != kindText && s.kind != kindList:
		return numberToText(value, text), nil
	case slices.Contains(nameKeys, s.key) && !isBool:
		return text, nil
	}
	return "", fmt.Errorf("expected a string, found %s: correct the value or put it in quotes", truncate(text))
}

func decodeScalar(n *yaml.Node) (any, error) {
	switch {
	case n.Kind == yaml.MappingNode:
		return nil, errors.New("expected a value, found a mapping: settings cannot be nested")
	case n.Kind == yaml.SequenceNode:
		return nil, errors.New("expected one value, found a list")
	case isNull(n):
		return nil, errors.New("must not be empty")
	}
	if err := checkTag(n); err != nil {
		return nil, err
	}
	var value any
	err := n.Decode(&value)
	return value, err
}

// checkTag rejects the tags of other applications, such as !env or !vault. The parser would ignore
// the tag and return its argument as the value.
func checkTag(n *yaml.Node) error {
	tag := n.ShortTag()
	return require(strings.HasPrefix(tag, "!!"), "unsupported YAML tag %q: write the value itself", truncate(tag))
}

// trimFinalNewlines removes the newlines that end a block scalar, unless text is an existing path.
// Releases 0.1 to 0.3 kept them, so they may be part of the name of a node's data directory.
func trimFinalNewlines(text string) string {
	if !strings.HasSuffix(text, "\n") {
		return text
	}
	if _, err := os.Lstat(text); err == nil {
		return text
	}
	return strings.TrimRight(text, "\n")
}

func booleanToOnOff(text string) string {
	switch strings.ToLower(text) {
	case "true", "yes", "on":
		return "on"
	case "false", "no", "off":
		return "off"
	}
	return text
}

// numberToText formats a number in plain decimal notation. It returns other values as written.
func numberToText(value any, written string) string {
	switch value := value.(type) {
	case int, int64, uint64:
		return fmt.Sprint(value)
	case float64:
		return strconv.FormatFloat(value, 'f', -1, 64)
	}
	return written
}
