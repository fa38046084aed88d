// Package txnjson parses the JSON form of transactions and snapshot reads, which the CLI and the HTTP
// API share. docs/develop/transactions.md specifies it.
package txnjson

import (
	"cmp"
	"errors"

	"github.com/starling-db/starling/client"
)

// maxItems equals the server's limit on items per transaction. The parser enforces it too, so that
// a list of many tiny elements cannot exhaust memory.
const maxItems = 100

// WriteRequest is a parsed transaction.
type WriteRequest struct {
	// IdempotencyToken is the idempotency token, or empty if there is none.
	IdempotencyToken string
	Actions          []client.Action
}

// ParseWrite parses an object with the fields "actions" and, optionally, "token".
func ParseWrite(data []byte) (w WriteRequest, _ error) {
	var token *string
	err := decode(data, fieldTargets{"token": &token, "actions": elementDecoder(func(d decoder) error {
		action, err := decodeAction(d)
		w.Actions = append(w.Actions, action)
		return err
	})})
	switch {
	case err != nil:
		return WriteRequest{}, err
	case len(w.Actions) == 0:
		return WriteRequest{}, listSizeError("actions")
	case token == nil:
	case *token == "":
		return WriteRequest{}, errors.New("token must not be empty")
	default:
		w.IdempotencyToken = *token
	}
	return w, nil
}

// ParseGet parses an object with the field "items".
func ParseGet(data []byte) (items []client.ItemRef, _ error) {
	err := decode(data, fieldTargets{"items": elementDecoder(func(d decoder) error {
		item, err := decodeItem(d, fieldTargets{})
		items = append(items, item)
		return err
	})})
	switch {
	case err != nil:
		return nil, err
	case len(items) == 0:
		return nil, listSizeError("items")
	}
	return items, nil
}

// decodeItem decodes an object that has a bucket and a key in addition to the given fields.
func decodeItem(d decoder, all fieldTargets) (none client.ItemRef, _ error) {
	var bucket *string
	var partitionField, sortField byteField
	all["bucket"] = &bucket
	partitionField.addTo(all, "partition_key")
	sortField.addTo(all, "sort_key")
	if err := d.decodeObject(all); err != nil {
		return none, err
	}
	partition, partitionErr := partitionField.bytes()
	sort, sortErr := sortField.bytes()
	switch err := cmp.Or(partitionErr, sortErr); {
	case err != nil:
		return none, err
	case bucket == nil || *bucket == "":
		return none, errors.New("bucket is required")
	case len(partition) == 0:
		return none, errors.New("partition_key is required")
	}
	return client.ItemRef{Bucket: *bucket, Key: client.Key{Partition: partition, Sort: sort}}, nil
}
