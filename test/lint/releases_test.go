package lint

import (
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// releasesPage maps release numbers to commits. All other pages use the numbers.
const releasesPage = "docs/reference/compatibility.md"

var (
	wordOrDecimal = regexp.MustCompile(`\d+\.\d\w*|\w+`)

	// bareHash matches the two lengths in which Git prints a hash by default.
	bareHash = regexp.MustCompile(`^(?:[0-9a-f]{7}|[0-9a-f]{40})$`)
	// anyHash also matches checksums and IDs, so it applies only after a word in hashLabels.
	anyHash    = regexp.MustCompile(`^[0-9a-f]{7,40}$`)
	hashLabels = []string{"commit", "commits", "release", "revision"}
)

// TestPagesCiteNoCommits checks that only the list of releases contains commit hashes.
func TestPagesCiteNoCommits(t *testing.T) {
	for name, text := range readTextFiles(t, os.DirFS("../..")) {
		if path.Ext(name) != ".md" || name == releasesPage {
			continue
		}
		for _, hash := range commitHashes(text) {
			t.Errorf("%s cites commit %s; use a release number from %s", name, hash, releasesPage)
		}
	}
}

// commitHashes returns the words of text that look like commit hashes.
func commitHashes(text string) (hashes []string) {
	labeled := false
	for _, word := range wordOrDecimal.FindAllString(strings.ToLower(text), -1) {
		if isBareHash(word) || (labeled && anyHash.MatchString(word)) {
			hashes = append(hashes, word)
		}
		labeled = slices.Contains(hashLabels, word)
	}
	return hashes
}

// isBareHash reports whether word is recognizable as a hash without a label. It must have both
// digits and letters, which rules out numbers and English words.
func isBareHash(word string) bool {
	if !bareHash.MatchString(word) || word == "ed25519" {
		return false
	}
	return strings.ContainsAny(word, "0123456789") && strings.ContainsAny(word, "abcdef")
}

func TestCommitHashes(t *testing.T) {
	full := strings.Repeat("4c", 20)
	for text, want := range map[string]string{
		"built from 3473b90 and `29c39ac`.":    "3473b90 29c39ac",
		"-run TestRollingUpgrade/29c39ac":      "29c39ac",
		"./starling-29c39ac":                   "29c39ac",
		"Commit\n`12345678`":                   "12345678",
		"tree/" + full:                         full,
		"release 0.2 defaced 1000000 items":    "",
		"cache-bytes: 1.048576e+06":            "",
		"an Ed25519 key, checksum: 809681b9":   "",
		"610986c7-705f-4e83-89bd-6271b0a7e9b8": "",
	} {
		if got := strings.Join(commitHashes(text), " "); got != want {
			t.Errorf("commitHashes(%q) = %q, want %q", text, got, want)
		}
	}
}
