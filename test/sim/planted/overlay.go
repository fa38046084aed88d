package planted

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// switchesDir is the directory of the generated package that selects the active bug, relative to
// the module root.
const switchesDir = "internal/planted"

const module = "github.com/starling-db/starling"

// An edit replaces anchor, which must occur exactly once in file, with replacement. Edits are
// applied in order, so an anchor must also be unique after earlier edits to the same file.
type edit struct {
	file, anchor, replacement string
}

// replace returns an edit that replaces anchor with code.
func replace(file, anchor, code string) edit { return edit{file, anchor, code} }

// insertBefore returns an edit that inserts lines of code before anchor.
func insertBefore(file, anchor, code string) edit { return edit{file, anchor, code + "\n" + anchor} }

// insertAfter returns an edit that inserts lines of code after anchor.
func insertAfter(file, anchor, code string) edit {
	return edit{file, anchor, anchor + "\n" + code + "\n"}
}

// extendExpr returns an edit that continues the expression in anchor with code, on the same line.
func extendExpr(file, anchor, code string) edit { return edit{file, anchor, anchor + " " + code} }

// invariantEdits keep an invariant check from ending a run before the checkers have seen the bug.
var invariantEdits = []edit{
	insertBefore("internal/invariants/invariants.go", "panic(MessagePrefix", "if planted.IgnoresInvariants() { return }"),
}

// Overlay plants all bugs in copies of the source files under root and writes the copies to dir. It
// returns the path to pass to go build -overlay. It fails if an edit's anchor does not occur exactly
// once, which means that the source has changed and the edit must be updated.
func Overlay(root, dir string) (string, error) {
	sources := map[string]string{}
	for _, e := range slices.Concat(
		replicationEdits, dataTypeEdits, antiEntropyEdits, rebalanceEdits, paxosEdits, historyEdits, guaranteeEdits,
		indexEdits,
		spanEdits, lagEdits, regionEdits, rangeDeleteEdits,
		backupEdits,
		commitEdits, schemaEdits, cloneEdits, expiryEdits, scarcityEdits, healingEdits, groupEdits, leafHashEdits,
		dynamoDBEdits,
		invariantEdits,
	) {
		text, ok := sources[e.file]
		if !ok {
			b, err := os.ReadFile(filepath.Join(root, e.file))
			if err != nil {
				return "", err
			}
			text = importSwitches(string(b))
		}
		if n := strings.Count(text, e.anchor); n != 1 {
			return "", fmt.Errorf("%s: found %d matches, want 1; update this anchor in test/sim/planted:\n%s",
				e.file, n, e.anchor)
		}
		sources[e.file] = strings.Replace(text, e.anchor, e.replacement, 1)
	}
	sources[switchesDir+"/planted.go"] = switchesSource
	copies := map[string]string{}
	for file, text := range sources {
		path := filepath.Join(dir, strings.ReplaceAll(file, "/", "_"))
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			return "", err
		}
		copies[filepath.Join(root, file)] = path
	}
	b, err := json.Marshal(map[string]any{"Replace": copies})
	if err != nil {
		return "", err
	}
	overlay := filepath.Join(dir, "overlay.json")
	return overlay, os.WriteFile(overlay, b, 0o600)
}

// importSwitches imports the switches package after the package clause. It also appends a blank
// reference, so that the file compiles even if its edits do not use the package.
func importSwitches(text string) string {
	start := strings.Index(text, "\npackage ") + 1
	if strings.HasPrefix(text, "package ") {
		start = 0
	}
	end := start + strings.Index(text[start:], "\n") + 1
	return text[:end] + "\nimport \"" + module + "/" + switchesDir + "\"\n" + text[end:] + "\nvar _ = planted.Is\n"
}
