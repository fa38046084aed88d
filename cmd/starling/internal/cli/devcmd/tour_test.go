//go:build unix

package devcmd

import (
	"strings"
	"testing"
)

// The server command lines that the tour prints match the ones that it runs.
func TestTourServerCommandLine(t *testing.T) {
	c, err := newTourCluster("/somewhere with spaces", func(error) {})
	if err != nil {
		t.Fatal(err)
	}
	for _, n := range c.Servers {
		line := strings.ReplaceAll(serverCommandLine(n), " \\\n    ", " ")
		if got := splitCommandLine(line); strings.Join(got[1:], "\x00") != strings.Join(n.Args, "\x00") ||
			got[0] != "starling" {
			t.Errorf("%s is started as %q", line, n.Args)
		}
	}
}

// splitCommandLine splits a command line at the spaces that are not within single quotes.
func splitCommandLine(line string) []string {
	quoted := false
	fields := strings.FieldsFunc(line, func(r rune) bool {
		quoted = quoted != (r == '\'')
		return r == ' ' && !quoted
	})
	for i := range fields {
		fields[i] = strings.Trim(fields[i], "'")
	}
	return fields
}
