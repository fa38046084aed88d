package itemcmd

import (
	"bytes"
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
	if bucket == defaultBucket || !slices.ContainsFunc(keys, hasNumber) {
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

// toStoredKey is toStoredKeys for one key.
func toStoredKey(ctx context.Context, c *client.Client, bucket string, key client.Key) (client.Key, error) {
	stored, err := toStoredKeys(ctx, c, bucket, []client.Key{key})
	if err != nil {
		return client.Key{}, err
	}
	return stored[0], nil
}

// toStoredRange is like toStoredKeys for a range. It converts the bounds in place, and returns the
// partition key.
func toStoredRange(ctx context.Context, c *client.Client, bucket string, partition []byte, from, to *[]byte) ([]byte, error) {
	bounds, err := toStoredKeys(ctx, c, bucket,
		[]client.Key{{Partition: partition, Sort: *from}, {Partition: partition, Sort: *to}})
	if err != nil {
		return nil, err
	}
	*from = bounds[0].Sort
	*to = bounds[1].Sort
	return bounds[0].Partition, nil
}

// toStoredRefs is like toStoredKeys for items of several buckets.
func toStoredRefs(ctx context.Context, c *client.Client, refs []client.ItemRef) ([]client.ItemRef, error) {
	keysByBucket := map[string][]client.Key{}
	for _, ref := range refs {
		keysByBucket[ref.Bucket] = append(keysByBucket[ref.Bucket], ref.Key)
	}
	for bucket, typed := range keysByBucket {
		keys, err := toStoredKeys(ctx, c, bucket, typed)
		if err != nil {
			return nil, err
		}
		keysByBucket[bucket] = keys
	}
	stored := slices.Clone(refs)
	for i, ref := range refs {
		stored[i].Key = keysByBucket[ref.Bucket][0]
		keysByBucket[ref.Bucket] = keysByBucket[ref.Bucket][1:]
	}
	return stored, nil
}

// keysToDelete is like toStoredKeys, but keeps a key as typed if an invalid item is stored under that
// text. Removing such an item must not cost the valid item with the same number.
func (f *requestFlags) keysToDelete(ctx context.Context, c *client.Client, typed []client.Key) ([]client.Key, error) {
	stored, err := toStoredKeys(ctx, c, f.bucket, typed)
	if err != nil {
		return nil, err
	}
	for i, key := range typed {
		if bytes.Equal(key.Partition, stored[i].Partition) && bytes.Equal(key.Sort, stored[i].Sort) {
			continue
		}
		invalid, err := c.Get(ctx, f.bucket, key)
		switch {
		case errors.Is(err, client.ErrPermission): // a delete needs only the write permission
		case err != nil:
			return nil, err
		case invalid.Found():
			stored[i] = key
			f.env.Notef("Deleting the invalid item whose key is the text %s. "+
				"To delete the item with that number too, repeat the command.", key)
		}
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
