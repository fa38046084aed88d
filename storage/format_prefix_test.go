package storage

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// A key prefix is a character constant whose name ends in "Prefix", in any file of the package.
func TestEveryKeyPrefixIsListed(t *testing.T) {
	declaration := regexp.MustCompile(`(\w+Prefix)(?: +byte)? += (?:byte\()?'(.)'`)
	doc, err := os.ReadFile("doc.go")
	must(t, err)
	files, err := filepath.Glob("*.go")
	must(t, err)
	rows := map[byte]int{}
	for _, p := range keyPrefixes {
		rows[p.prefix]++
	}
	names := map[byte]string{}
	for _, file := range files {
		source, err := os.ReadFile(file)
		must(t, err)
		for _, match := range declaration.FindAllSubmatch(source, -1) {
			name, prefix := string(match[1]), match[2][0]
			if other, taken := names[prefix]; taken {
				t.Errorf("%s and %s are both %q", other, name, prefix)
			}
			names[prefix] = name
			if rows[prefix] != 1 {
				t.Errorf("%s has %d rows in keyPrefixes, want 1", name, rows[prefix])
			}
			if !strings.Contains(string(doc), fmt.Sprintf("//\t%q ", prefix)) {
				t.Errorf("%s (%q) is missing from doc.go", name, prefix)
			}
		}
	}
	if len(names) != len(keyPrefixes) {
		t.Errorf("found %d prefix constants for the %d rows of keyPrefixes", len(names), len(keyPrefixes))
	}
}
