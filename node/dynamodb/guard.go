package dynamodb

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"

	"google.golang.org/grpc"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/transport/inprocess"
	"github.com/starling-db/starling/node"
	"github.com/starling-db/starling/node/dynamodb/attr"
	"github.com/starling-db/starling/node/dynamodb/table"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// adapterConn marks each call as the adapter's own; see metadata.WithTableAccess.
type adapterConn struct{ conn grpc.ClientConnInterface }

func (c adapterConn) Invoke(ctx context.Context, method string, in, out any, opts ...grpc.CallOption) error {
	if method == pb.KV_Query_FullMethodName {
		opts = append(slices.Clip(opts), inprocess.ShareItems{})
	}
	return c.conn.Invoke(metadata.WithTableAccess(ctx), method, in, out, opts...)
}

func (c adapterConn) NewStream(
	ctx context.Context, desc *grpc.StreamDesc, method string, opts ...grpc.CallOption,
) (grpc.ClientStream, error) {
	return c.conn.NewStream(metadata.WithTableAccess(ctx), desc, method, opts...)
}

// NewValidator returns the value of node.Options.Tables for one node.
func NewValidator() node.TableValidator { return new(validator) }

// validator implements metadata.TableValidator.
type validator struct{ tables tableCache }

func (v *validator) schemaOf(b *metadata.Bucket) (*table.Schema, error) {
	if t := v.tables.get(b); t != nil {
		return t.Schema, nil
	}
	return table.ParseSchema(b.Schema) // the schema or the table's name is invalid
}

func (*validator) CheckBucket(b *pb.Bucket) error {
	s, err := table.ParseSchema(string(b.GetSchema()))
	if err != nil {
		return err
	}
	for _, ix := range b.GetIndexes() {
		if err := checkNativeIndex(s, ix); err != nil {
			return err
		}
	}
	return nil
}

func (*validator) CheckCreateIndex(b *pb.Bucket, ix *pb.Index) error {
	s, err := table.ParseSchema(string(b.GetSchema()))
	if err != nil {
		return err
	}
	return checkNativeIndex(s, ix)
}

// CheckDropIndex accepts a global index, because UpdateTable deletes it in the same way.
func (*validator) CheckDropIndex(b *pb.Bucket, native *pb.Index) error {
	s, err := table.ParseSchema(string(b.GetSchema()))
	if err != nil {
		return err
	}
	if ix := s.Index(native.GetName()); ix != nil && ix.Local && implementsIndex(native, ix) {
		return fmt.Errorf("%s is a local secondary index, which lasts as long as its DynamoDB table", ix.Name)
	}
	return nil
}

func checkNativeIndex(s *table.Schema, native *pb.Index) error {
	if ix := s.Index(native.GetName()); ix != nil && !implementsIndex(native, ix) {
		return fmt.Errorf("the DynamoDB table defines index %s with the fields %v; use those or another name",
			ix.Name, ix.Fields())
	}
	return nil
}

var keyFieldTypes = map[pb.IndexFieldType]client.IndexType{
	pb.IndexFieldType_INDEX_FIELD_TYPE_STRING: client.IndexString,
	pb.IndexFieldType_INDEX_FIELD_TYPE_NUMBER: client.IndexNumber,
	pb.IndexFieldType_INDEX_FIELD_TYPE_BASE64: client.IndexBase64,
}

func implementsIndex(native *pb.Index, ix *table.Index) bool {
	return slices.EqualFunc(native.GetFields(), ix.Fields(), func(have *pb.IndexField, want client.IndexField) bool {
		return have.GetPointer() == want.Pointer && keyFieldTypes[have.GetType()] == want.Type
	})
}

func (v *validator) CheckKey(b *metadata.Bucket, key causal.ItemKey) error {
	s, err := v.schemaOf(b)
	switch {
	case err != nil:
		return err
	case len(s.Key.Sort) == 0 && len(key.Sort) > 0:
		return errors.New("its items have no sort key")
	case len(s.Key.Sort) > 0 && len(key.Sort) == 0:
		return fmt.Errorf("the sort key (attribute %q) is missing", s.Key.Sort[0].Name)
	}
	return v.CheckRange(b, key.Partition, key.Sort)
}

func (v *validator) CheckRange(b *metadata.Bucket, partitionKey []byte, bounds ...[]byte) error {
	s, err := v.schemaOf(b)
	if err != nil {
		return err
	}
	return s.CheckNumbersEncoded(partitionKey, bounds...)
}

// NormalizeItem accepts an invalid index key, which only keeps the item out of that index. An item that
// is older than the index can have one, and must survive an undo or a copy of its table.
func (v *validator) NormalizeItem(b *metadata.Bucket, key causal.ItemKey, value []byte) ([]byte, error) {
	s, err := v.schemaOf(b)
	if err != nil {
		return nil, err
	}
	item, err := attr.ParseItem(value)
	if err != nil {
		return nil, fmt.Errorf("the value must be an item in DynamoDB JSON: %w", err)
	}
	want, err := s.KeyOf(item)
	if err != nil {
		return nil, err
	}
	if !bytes.Equal(want.Partition, key.Partition) || !bytes.Equal(want.Sort, key.Sort) {
		return nil, fmt.Errorf("the item's key attributes require the key %s", want)
	}
	return item.Encode(), nil
}

// EncodeKey applies table.Schema.EncodeDecimalKey. The table need not exist anymore.
func (v *validator) EncodeKey(schema string, partition, sort []byte) (storedPartition, storedSort []byte, err error) {
	s, err := table.ParseSchema(schema)
	if err == nil {
		storedPartition, storedSort = s.EncodeDecimalKey(partition, sort)
	}
	return storedPartition, storedSort, err
}
