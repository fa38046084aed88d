package render

import (
	"cmp"
	"slices"
	"strings"
	"testing"
)

// Every entry in jsonFieldsByType must name a struct field, and every exported field must have an
// entry unless it is deliberately omitted from the JSON output.
func TestJSONFieldLists(t *testing.T) {
	without := []string{
		"client.RingDescription.History", "client.RingChange.Gone", "render.KeyLocation.Location",
		"render.WriteResult.Dot", "render.WriteResult.Written", "render.CounterResult.WriteResult",
		"render.Failure.Error",
		"client.Bucket.Indexes", // shown by index list
	}
	for of, form := range jsonFieldsByType {
		found := map[string]bool{}
		for word := range strings.FieldsSeq(form) {
			names, other, _ := strings.Cut(word, "?")
			name, field, _ := strings.Cut(names, "=")
			for _, name := range []string{cmp.Or(field, name), cmp.Or(other, field, name)} {
				f, is := of.FieldByNameFunc(fieldMatcher(name))
				if !is {
					t.Errorf("%v has no field for %s", of, word)
				}
				found[f.Name] = true
			}
		}
		for f := range of.Fields() {
			if f.IsExported() && !found[f.Name] && !slices.Contains(without, of.String()+"."+f.Name) {
				t.Errorf("field %s of %v is not listed in jsonFieldsByType", f.Name, of)
			}
		}
	}
}
