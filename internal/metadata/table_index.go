package metadata

import (
	"encoding/json"
	"slices"
	"strings"

	"github.com/starling-db/starling/internal/protocol/index"
)

// indexSelectedByTable returns the index with this name whose fields match the table's schema, or nil.
// A rival definition can arrive from a minority at any time, and must not disable an index whose
// creation the DynamoDB API has acknowledged.
func (b *Bucket) indexSelectedByTable(name string) *Index {
	type attribute struct{ AttributeName, AttributeType string }
	var schema struct {
		Indexes []struct {
			Name string
			Key  struct{ Partition, Sort []attribute }
		}
	}
	if !b.IsTable || json.Unmarshal([]byte(b.Schema), &schema) != nil {
		return nil
	}
	var key []attribute
	for _, ix := range schema.Indexes {
		if ix.Name == name {
			key = slices.Concat(ix.Key.Partition, ix.Key.Sort)
		}
	}
	escaper := strings.NewReplacer("~", "~0", "/", "~1")
	pointsTo := func(f index.Field, a attribute) bool {
		return f.Pointer == "/"+escaper.Replace(a.AttributeName)+"/"+a.AttributeType
	}
	for _, ix := range b.Indexes {
		if ix.Name == name && slices.EqualFunc(ix.Definition.Fields(), key, pointsTo) {
			return ix
		}
	}
	return nil
}
