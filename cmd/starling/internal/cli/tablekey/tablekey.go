// Package tablekey lets commands take the number keys of DynamoDB tables in decimal.
package tablekey

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/node/dynamodb/attr"
	"github.com/starling-db/starling/node/dynamodb/table"
)

// ToStored converts keys from the command line to their stored form. Most keys are stored as
// typed. The exception is a key attribute of type Number in a DynamoDB table: the user types it in
// decimal, but it is stored in a binary encoding.
func ToStored(ctx context.Context, c *client.Client, bucket string, keys []client.Key) ([]client.Key, error) {
	hasNumber := func(k client.Key) bool { return isNumber(k.Partition) || isNumber(k.Sort) }
	if bucket == "default" || !slices.ContainsFunc(keys, hasNumber) {
		return keys, nil
	}
	schema, err := findSchema(ctx, c, bucket)
	if schema == nil {
		return keys, err
	}
	stored := make([]client.Key, len(keys))
	for i, k := range keys {
		stored[i].Partition, stored[i].Sort = schema.EncodeDecimalKey(k.Partition, k.Sort)
	}
	return stored, nil
}

// Decoder returns the inverse of ToStored for one key of the bucket.
func Decoder(ctx context.Context, c *client.Client, bucket string) (func(client.Key) client.Key, error) {
	schema, err := findSchema(ctx, c, bucket)
	return func(k client.Key) client.Key {
		if schema != nil {
			k.Partition, k.Sort = toDecimal(schema.Key.Partition, k.Partition), toDecimal(schema.Key.Sort, k.Sort)
		}
		return k
	}, err
}

func toDecimal(attributes []table.Attribute, stored []byte) []byte {
	if number, ok := attr.NumberFromKey(stored); ok && len(attributes) > 0 && attributes[0].Type == attr.Number {
		return []byte(number.Text)
	}
	return stored
}

// findSchema returns the schema of a table, or nil if there is no table with this name.
func findSchema(ctx context.Context, c *client.Client, bucket string) (*table.Schema, error) {
	buckets, err := c.ListBuckets(ctx, client.OnlyBucket(bucket))
	i := slices.IndexFunc(buckets, func(b client.Bucket) bool { return b.Name == bucket })
	if i < 0 {
		return nil, err
	}
	schema, err := table.ParseSchema(buckets[i].Schema)
	if errors.Is(err, table.ErrNotTable) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("bucket %s: %w", bucket, err)
	}
	return schema, nil
}

func isNumber(text []byte) bool {
	_, err := attr.ParseNumber(string(text))
	return err == nil
}
