package batchkeys

import (
	"fmt"
	"strings"
	"testing"
)

func TestRepeated(t *testing.T) {
	for batch, want := range map[string]string{
		"":                     "[]",
		"a/b b/a ab/ /ab":      "[]",
		"a/b ab/ a/b":          "[[0 2]]",
		"a/ b/ a/ c/ b/ a/ /a": "[[0 2 5] [1 4]]",
	} {
		keys := strings.Fields(batch)
		got := Repeated(len(keys), func(i int) ([]byte, []byte) {
			partition, sort, _ := strings.Cut(keys[i], "/")
			return []byte(partition), []byte(sort)
		})
		if fmt.Sprint(got) != want {
			t.Errorf("Repeated(%q) = %v, want %s", batch, got, want)
		}
	}
}
