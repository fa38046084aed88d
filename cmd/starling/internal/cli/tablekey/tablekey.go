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
	stored := make([]client.Key, len(keys))
	for i, k := range keys {
		stored[i].Partition, stored[i].Sort = schema.EncodeDecimalKey(k.Partition, k.Sort)
	}
	return stored, nil
}

func isNumber(text []byte) bool {
	_, err := attr.ParseNumber(string(text))
	return err == nil
}
