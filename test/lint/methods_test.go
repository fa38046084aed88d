package lint

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// maxMethods limits the methods of a type. A type with more has several responsibilities.
const maxMethods = 70

// exemptType has a method for each call of the public API, so it grows with the API.
var exemptType = filepath.FromSlash("../../client.Client")

func TestMethodsPerType(t *testing.T) {
	receiver := regexp.MustCompile(`\nfunc \((?:\w+ )?\*?(\w+)`)
	methods := make(map[string]int)
	err := filepath.WalkDir("../..", func(path string, _ fs.DirEntry, err error) error {
		if err != nil || !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, ".pb.go") ||
			strings.HasSuffix(path, "_test.go") {
			return err
		}
		source, err := os.ReadFile(path)
		for _, match := range receiver.FindAllSubmatch(source, -1) {
			methods[filepath.Dir(path)+"."+string(match[1])]++
		}
		return err
	})
	if err != nil || len(methods) == 0 {
		t.Fatalf("found %d types: %v", len(methods), err)
	}
	for name, n := range methods {
		if n > maxMethods && name != exemptType {
			t.Errorf("%s has %d methods (maximum %d)", name, n, maxMethods)
		}
	}
}
