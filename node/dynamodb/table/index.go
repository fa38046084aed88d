package table

import (
	"errors"
	"maps"
	"slices"
	"strings"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/node/dynamodb/attr"
)

// DynamoDB's limits on the indexes of one table.
const (
	MaxGlobalIndexes       = 20
	maxLocalIndexes        = 5
	maxProjectedAttributes = 100
	maxGlobalKeyAttributes = 4 // applies separately to a global index's partition key and sort key
)

// Index is a global or local secondary index. It is implemented by a Starling (native) index of the
// same name on the table's bucket.
type Index struct {
	Name       string
	Local      bool `json:",omitempty"`
	Key        Key
	Projection Projection
	Capacity
}

// Projection selects the attributes that an index returns in addition to the keys.
type Projection struct {
	ProjectionType   string   `check:"required,enum=ALL|KEYS_ONLY|INCLUDE"`
	NonKeyAttributes []string `json:",omitempty" check:"min=1,max=20"`
}

func (ix *Index) validate(tableKey Key) error {
	names := slices.Sorted(slices.Values(ix.Projection.NonKeyAttributes))
	switch {
	case (ix.Projection.ProjectionType == "INCLUDE") != (len(names) > 0):
		return errors.New("NonKeyAttributes is required with ProjectionType INCLUDE, and not allowed otherwise")
	case slices.ContainsFunc(names, func(name string) bool { return name == "" || len(name) > 255 }):
		return errors.New("each name in NonKeyAttributes must have 1 to 255 bytes")
	case len(slices.Compact(names)) != len(names):
		return errors.New("NonKeyAttributes contains duplicates")
	case !ix.Local:
		return ix.Key.validate(maxGlobalKeyAttributes)
	case len(tableKey.Sort) == 0 || len(ix.Key.Sort) == 0:
		return errors.New("both a local secondary index and its table must have a RANGE key")
	case !slices.Equal(ix.Key.Partition, tableKey.Partition):
		return errors.New("a local secondary index must have the HASH key of its table")
	case ix.Capacity != Capacity{}:
		return errors.New("a local secondary index cannot have throughput settings")
	}
	return ix.Key.validate(1)
}

var (
	indexTypes = map[attr.Type]client.IndexType{
		attr.String: client.IndexString, attr.Number: client.IndexNumber, attr.Binary: client.IndexBase64,
	}
	jsonPointerEscaper = strings.NewReplacer("~", "~0", "/", "~1")
)

// Fields returns the fields of the Starling index that implements ix. Each is a JSON Pointer into
// the item's DynamoDB JSON, such as /email/S for the string attribute email.
func (ix *Index) Fields() (fields []client.IndexField) {
	for _, a := range ix.Key.Attributes() {
		pointer := "/" + jsonPointerEscaper.Replace(a.Name) + "/" + string(a.Type)
		fields = append(fields, client.IndexField{Pointer: pointer, Type: indexTypes[a.Type]})
	}
	return fields
}

// Contains reports whether item, which may be nil, has a valid key in the index. An item written
// before the index was created can have an invalid key, such as an empty string.
func (ix *Index) Contains(item attr.Item) bool {
	return ix.Key.IsPresentIn(item) && ix.Key.CheckValues(item) == nil
}

// ProjectsAll reports whether the index returns whole items.
func (ix *Index) ProjectsAll() bool { return ix.Projection.ProjectionType == "ALL" }

// IndexProjectsAttribute reports whether ix returns the attribute with the given name.
func (s *Schema) IndexProjectsAttribute(ix *Index, name string) bool {
	return ix.ProjectsAll() || s.Key.HasAttribute(name) || ix.Key.HasAttribute(name) ||
		slices.Contains(ix.Projection.NonKeyAttributes, name)
}

// Project returns the attributes of item that ix returns. It does not modify item.
func (s *Schema) Project(ix *Index, item attr.Item) attr.Item {
	if !ix.ProjectsAll() {
		item = maps.Clone(item)
		maps.DeleteFunc(item, func(name string, _ attr.Value) bool { return !s.IndexProjectsAttribute(ix, name) })
	}
	return item
}
