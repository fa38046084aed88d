package config

import (
	"errors"
	"fmt"
	"io"
	"os"

	"go.yaml.in/yaml/v3"

	"github.com/starling-db/starling/internal/base/keyfile"
)

// maxFileBytes limits the size of the configuration file, in case the wrong file is given.
const maxFileBytes = 1 << 20

// fileSource reads the settings in a configuration file.
func fileSource(path string) (settingSource, error) {
	raw, err := readFile(path)
	if err != nil {
		return settingSource{}, fmt.Errorf("failed to read configuration file: %w", err)
	}
	root, err := parseDocument(path, raw)
	if err != nil {
		return settingSource{}, err
	}
	f := fileSettings{path: path, values: make(map[string]sourceValue), visited: make(map[*yaml.Node]bool)}
	if root != nil {
		err = f.addMapping(root)
	}
	return settingSource{values: f.values, formatKey: func(key string) string { return key }}, err
}

// readFile enforces maxFileBytes while it reads, because a pipe does not report its size.
func readFile(path string) ([]byte, error) {
	if err := keyfile.CheckPath(path); err != nil {
		return nil, err
	}
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	raw, err := io.ReadAll(io.LimitReader(f, maxFileBytes+1))
	if len(raw) > maxFileBytes {
		return nil, fmt.Errorf("%s is too large (maximum %d bytes)", path, maxFileBytes)
	}
	return raw, err
}

// position returns the prefix for errors about one line of a file.
func position(path string, line int) string { return fmt.Sprintf("%s:%d: ", path, line) }

// fileSettings collects the settings of a YAML document.
type fileSettings struct {
	path    string
	values  map[string]sourceValue
	visited map[*yaml.Node]bool // mappings that have been added; aliases can repeat them or form cycles
}

// addMapping adds the keys of a mapping, then those of the mappings that it merges with "<<". As
// YAML specifies, the first value of a key in that order wins.
func (f fileSettings) addMapping(mapping *yaml.Node) error {
	if f.visited[mapping] {
		return nil
	}
	f.visited[mapping] = true
	if err := f.checkMapping(mapping); err != nil {
		return err
	}
	var merged []*yaml.Node
	var unknown [][2]*yaml.Node
	for i := 0; i < len(mapping.Content); i += 2 {
		key := resolveAlias(mapping.Content[i])
		value := resolveAlias(mapping.Content[i+1])
		_, known := settingsByKey[key.Value]
		switch {
		case known:
			f.add(key.Value, key.Line, value)
		case key.ShortTag() != "!!merge":
			unknown = append(unknown, [2]*yaml.Node{key, value})
		case value.Kind == yaml.SequenceNode:
			merged = value.Content
		default:
			merged = []*yaml.Node{value}
		}
	}
	for _, m := range merged {
		if err := f.addMapping(resolveAlias(m)); err != nil {
			return err
		}
	}
	for _, pair := range unknown {
		// A key such as "defaults: &defaults" is valid if its settings were merged.
		if !f.visited[pair[1]] {
			f.addUnknown("", pair[0], pair[1])
		}
	}
	return nil
}

// checkMapping returns an error unless n is a mapping with distinct scalar keys.
func (f fileSettings) checkMapping(n *yaml.Node) error {
	const syntax = `expected settings in the form "key: value", with a space after the colon`
	if n.Kind != yaml.MappingNode {
		return errors.New(position(f.path, n.Line) + syntax)
	}
	lines := make(map[string]int)
	for i := 0; i < len(n.Content); i += 2 {
		line := n.Content[i].Line
		key := resolveAlias(n.Content[i])
		if key.Kind != yaml.ScalarNode {
			return errors.New(position(f.path, line) + syntax)
		}
		if first, duplicate := lines[key.Value]; duplicate {
			return fmt.Errorf("%s%q is already defined on line %d", position(f.path, line), truncate(key.Value), first)
		}
		lines[key.Value] = line
	}
	return nil
}

// addUnknown adds a key that is not a setting, so that Load reports it. Nested keys are joined with
// dots, which lets the error suggest log-level for log.level.
func (f fileSettings) addUnknown(prefix string, key, value *yaml.Node) {
	name := prefix + key.Value
	nested := value.Kind == yaml.MappingNode && len(value.Content) > 0
	if !nested || len(name) > maxInputLen {
		f.add(name, key.Line, value)
		return
	}
	for i := 0; i < len(value.Content); i += 2 {
		f.addUnknown(name+".", value.Content[i], value.Content[i+1])
	}
}

func (f fileSettings) add(key string, line int, value *yaml.Node) {
	if _, set := f.values[key]; !set {
		f.values[key] = sourceValue{node: value, position: position(f.path, line)}
	}
}

func resolveAlias(n *yaml.Node) *yaml.Node {
	if n.Kind == yaml.AliasNode {
		return n.Alias
	}
	return n
}

// isNull reports whether n is an omitted value, "~" or "null".
func isNull(n *yaml.Node) bool {
	var value any
	return n.Kind == yaml.ScalarNode && n.Decode(&value) == nil && value == nil
}
