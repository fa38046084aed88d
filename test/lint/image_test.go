package lint

import (
	"os"
	"slices"
	"testing"
)

// TestBinaryEmbedsSystemData checks that the binary embeds time zone data and root certificates,
// which the container image lacks. Other tests would pass without them, because the host has both.
func TestBinaryEmbedsSystemData(t *testing.T) {
	sources, err := parseSources(os.DirFS("../../cmd/starling"))
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"time/tzdata", "golang.org/x/crypto/x509roots/fallback"} {
		imports := func(s source) bool { return !s.isTest() && slices.Contains(s.imports(), name) }
		if !slices.ContainsFunc(sources, imports) {
			t.Errorf("cmd/starling does not import %s", name)
		}
	}
}
