package itemcmd

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/node/dynamodb/attr"
	"github.com/starling-db/starling/node/dynamodb/table"
)

// toStoredKeys converts keys from the command line to their stored form. Most keys are stored as
// typed. The exception is a key attribute of type Number in a DynamoDB table: the user types it in
// decimal, but it is stored in a binary encoding.
func toStoredKeys(ctx context.Context, c *client.Client, bucket string, keys []client.Key) ([]client.Key, error) {
	hasNumber := func(k client.Key) bool { return encodeNumber(k.Partition) != nil || encodeNumber(k.Sort) != nil }
	if !slices.ContainsFunc(keys, hasNumber) {
		return keys, nil
	}
	buckets, err := c.ListBuckets(ctx, client.OnlyBucket(bucket))
	i := slices.IndexFunc(buckets, func(b client.Bucket) bool { return b.Name == bucket })
	if i < 0 {
		return keys, err
	}
	schema, err := table.ParseSchema(buckets[i].Schema)
	if errors.Is(err, table.ErrNotTable) {
		return keys, nil
	}
	if err != nil {
		return nil, fmt.Errorf("bucket %s: %w", bucket, err)
	}
	encode := func(attributes []table.Attribute, text []byte) []byte {
		if number := encodeNumber(text); number != nil && len(attributes) > 0 && attributes[0].Type == attr.Number {
			return number
		}
		return text
	}
	stored := make([]client.Key, len(keys))
	for i, k := range keys {
		stored[i] = client.Key{Partition: encode(schema.Key.Partition, k.Partition), Sort: encode(schema.Key.Sort, k.Sort)}
	}
	return stored, nil
}

// encodeNumber returns the stored form of a number key, or nil if text is not a number.
func encodeNumber(text []byte) []byte {
	number, err := attr.ParseNumber(string(text))
	if err != nil {
		return nil
	}
	return number.KeyBytes()
}
