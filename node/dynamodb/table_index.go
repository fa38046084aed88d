package dynamodb

import (
	"context"
	"errors"
	"reflect"
	"slices"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/protocol/index"
	"github.com/starling-db/starling/node/dynamodb/attr"
	"github.com/starling-db/starling/node/dynamodb/table"
)

// createIndex creates the Starling index that implements ix, which must already be in the table's
// schema.
func (r *request) createIndex(ctx context.Context, tableName string, ix table.Index) error {
	_, err := r.client.Indexes(tableName).Create(ctx, ix.Name, ix.Fields())
	if errors.Is(err, client.ErrIndexExists) {
		return indexExistsError(ix.Name)
	}
	if err != nil {
		return err
	}
	// A concurrent request may have read the schema before the Starling index existed. Its copy
	// then lacks ix (see newTableInfo), so write the schema once more. If that request has already
	// stored its copy, this write adds ix back. If not, this write makes that request's
	// compare-and-set fail, and it retries with the current schema.
	_, err = r.alterSchema(ctx, tableName, func(t *tableInfo) error { return t.confirmIndex(ix) })
	return err
}

// confirmIndex ensures that the schema has ix. It fails if a concurrent request has given the index
// another definition, or one of its key attributes another type.
func (t *tableInfo) confirmIndex(ix table.Index) error {
	if stored := t.Index(ix.Name); stored != nil {
		if !reflect.DeepEqual(stored.Key, ix.Key) || !reflect.DeepEqual(stored.Projection, ix.Projection) {
			return indexExistsError(ix.Name)
		}
		return nil
	}
	if err := attributeDefinitions(ix.Key.Attributes()).checkTypes(t.KeyAttributes()); err != nil {
		return err
	}
	t.Indexes = append(t.Indexes, ix)
	return asValidationError(t.Validate())
}

// hasOrphanedIndex reports whether the bucket has an index with this name that the schema lacks. A
// request leaves one if it fails before confirmIndex. Later requests can adopt or delete it.
func (t *tableInfo) hasOrphanedIndex(name string) bool {
	_, err := t.bucket.Index(name)
	return t.Index(name) == nil && !errors.Is(err, metadata.ErrUnknownIndex)
}

var nativeIndexTypes = map[client.IndexType]index.Type{
	client.IndexString: index.String, client.IndexNumber: index.Number, client.IndexBase64: index.Base64,
}

func hasFieldsOf(native *metadata.Index, ix *table.Index) bool {
	return slices.EqualFunc(native.Definition.Fields(), ix.Fields(), func(a index.Field, b client.IndexField) bool {
		return a.Pointer == b.Pointer && a.Type == nativeIndexTypes[b.Type]
	})
}

// checkCanAdopt returns an error if the bucket has an index with the name of ix and other fields.
func (t *tableInfo) checkCanAdopt(ix *table.Index) error {
	for _, native := range t.bucket.Indexes {
		if native.Name == ix.Name && !hasFieldsOf(native, ix) {
			return indexExistsError(ix.Name)
		}
	}
	return nil
}

func indexExistsError(name string) error {
	return invalidf("%s: to replace index %s, delete it first, even if DescribeTable omits it", attr.IndexExists, name)
}
