package dynamodb

import (
	"cmp"
	"context"
	"encoding/json"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/node/dynamodb/attr"
	"github.com/starling-db/starling/node/dynamodb/expr"
)

// projectionParams holds the parameters that select the attributes of a read.
type projectionParams struct {
	ProjectionExpression     *string           `json:",omitempty"`
	ExpressionAttributeNames map[string]string `json:",omitempty"`
	AttributesToGet          []string          `json:",omitempty"`
}

// parseProjection parses the list of attributes to return. It returns nil if the request reads all
// attributes. Errors are reported later, by p.Finish.
func (in *projectionParams) parseProjection(p *expr.Parser) *expr.Projection {
	return cmp.Or(p.Projection(in.ProjectionExpression), p.LegacyProjection(in.AttributesToGet))
}

// target identifies the item that a request reads or writes.
type target struct {
	table *tableInfo
	key   client.Key
}

// itemID identifies an item in a form that can be used as a map key.
type itemID struct {
	bucketID              uint64
	partitionKey, sortKey string
}

func (t target) id() itemID {
	return itemID{t.table.bucket.ID, string(t.key.Partition), string(t.key.Sort)}
}

func (t target) ref() client.ItemRef { return client.ItemRef{Bucket: t.table.Name, Key: t.key} }

// resolveItemTarget resolves the TableName and Key parameters of a request.
func (r *request) resolveItemTarget(ctx context.Context, tableName string, key attr.Item) (t target, err error) {
	if t.table, err = r.findTable(ctx, tableName); err != nil {
		return t, err
	}
	t.key, err = t.table.ParseKey(key)
	return t, asValidationError(err)
}

// checkDistinct returns an error if two elements refer to the same item.
func checkDistinct[T interface{ id() itemID }](targets []T, phrase attr.Phrase) error {
	seen := map[itemID]bool{}
	for _, t := range targets {
		if seen[t.id()] {
			return invalidf("%s: list each item once", phrase)
		}
		seen[t.id()] = true
	}
	return nil
}

// itemRead is a validated read of one item.
type itemRead struct {
	target
	projection *expr.Projection
	filter     *expr.Condition // an item that does not match is reported as absent
	names      []string        // the attributes to decode
}

type getParams struct {
	TableName string    `check:"required"`
	Key       attr.Item `check:"required"`
	projectionParams
}

func (r *request) parseGet(ctx context.Context, in *getParams) (read itemRead, err error) {
	p := expr.NewParser(in.ExpressionAttributeNames, nil)
	read.projection = in.parseProjection(p)
	if err := p.Finish(); err != nil {
		return read, asValidationError(err)
	}
	if read.target, err = r.resolveItemTarget(ctx, in.TableName, in.Key); err != nil {
		return read, err
	}
	read.names = read.table.attributesToDecode(read.projection.Attributes())
	return read, nil
}

// project returns the requested attributes of a stored item, or nil if the item does not exist. size
// is the size of the whole item.
func (read itemRead) project(stored *client.Result) (_ json.RawMessage, size int, _ error) {
	item, err := read.table.decodePartialItem(read.key, stored.Versions, read.names)
	switch {
	case item.attributes == nil:
		return nil, 0, err
	case !read.filter.Matches(item.attributes):
		return nil, item.size, nil
	case read.projection == nil:
		return item.text, item.size, nil
	}
	return read.projection.Apply(item.attributes).Encode(), item.size, nil
}

type getItemInput struct {
	getParams
	capacityParams
	// ConsistentRead affects only the consumed capacity, because every read of a table is linearizable.
	ConsistentRead bool
}

type getItemOutput struct {
	Item             json.RawMessage   `json:",omitempty"`
	ConsumedCapacity *consumedCapacity `json:",omitempty"`
}

func (r *request) getItem(ctx context.Context, in *getItemInput) (any, error) {
	read, err := r.parseGet(ctx, &in.getParams)
	if err != nil {
		return nil, err
	}
	stored, err := r.client.Get(ctx, read.table.Name, read.key)
	if err != nil {
		return nil, err
	}
	if err := r.reserveResponseMemory(ctx, storedBytes(stored.Versions)); err != nil {
		return nil, err
	}
	item, size, err := read.project(stored)
	meter := in.newMeter()
	meter.addRead(read.table, nil, size, in.ConsistentRead)
	return getItemOutput{item, meter.singleTableCapacity()}, err
}
