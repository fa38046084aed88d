package itemcmd

import (
	"bytes"
	"context"
	"errors"
	"slices"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/cmd/starling/internal/cli/tablekey"
)

// toStoredKey is tablekey.ToStored for one key.
func toStoredKey(ctx context.Context, c *client.Client, bucket string, key client.Key) (client.Key, error) {
	stored, err := tablekey.ToStored(ctx, c, bucket, []client.Key{key})
	if err != nil {
		return client.Key{}, err
	}
	return stored[0], nil
}

// toStoredRange is like tablekey.ToStored for a range. It converts the bounds in place, and returns the
// partition key.
func toStoredRange(ctx context.Context, c *client.Client, bucket string, partition []byte, from, to *[]byte) ([]byte, error) {
	bounds, err := tablekey.ToStored(ctx, c, bucket,
		[]client.Key{{Partition: partition, Sort: *from}, {Partition: partition, Sort: *to}})
	if err != nil {
		return nil, err
	}
	*from = bounds[0].Sort
	*to = bounds[1].Sort
	return bounds[0].Partition, nil
}

// toStoredRefs is like tablekey.ToStored for items of several buckets.
func toStoredRefs(ctx context.Context, c *client.Client, refs []client.ItemRef) ([]client.ItemRef, error) {
	keysByBucket := map[string][]client.Key{}
	for _, ref := range refs {
		keysByBucket[ref.Bucket] = append(keysByBucket[ref.Bucket], ref.Key)
	}
	for bucket, typed := range keysByBucket {
		keys, err := tablekey.ToStored(ctx, c, bucket, typed)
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

// keysToDelete is like tablekey.ToStored, but keeps a key as typed if an invalid item is stored under that
// text. Removing such an item must not cost the valid item with the same number.
func (f *requestFlags) keysToDelete(ctx context.Context, c *client.Client, typed []client.Key) ([]client.Key, error) {
	stored, err := tablekey.ToStored(ctx, c, f.bucket, typed)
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
		case errors.Is(err, client.ErrInvalidArgument): // no item is stored under the text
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
