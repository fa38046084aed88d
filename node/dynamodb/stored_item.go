package dynamodb

import (
	"bytes"
	"errors"
	"slices"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/protocol/tableitem"
	"github.com/starling-db/starling/node/dynamodb/attr"
)

// decodeItem decodes the versions that a read of key returned. It returns nil for a missing item.
func (t *tableInfo) decodeItem(key client.Key, versions []client.Version) (attr.Item, error) {
	if len(versions) == 0 {
		return nil, nil
	}
	pending, text := tableitem.Split(versions[0].Value)
	if pending != nil && text == nil {
		return nil, nil
	}
	item, err := attr.ParseItem(text)
	if err == nil && !t.hasKey(item, key) {
		err = errors.New("its key attributes do not match its key")
	}
	if err != nil {
		return nil, invalidf("the value of key %s in table %s is not a DynamoDB item (%v); overwrite or delete it",
			key, t.Name, err)
	}
	return item, nil
}

func (t *tableInfo) hasKey(item attr.Item, key client.Key) bool {
	itemKey, err := t.KeyOf(item)
	return err == nil && bytes.Equal(itemKey.Partition, key.Partition) && bytes.Equal(itemKey.Sort, key.Sort)
}

// partialItem is a stored item of which a read has decoded the attributes that it uses. The zero value
// represents a missing item.
type partialItem struct {
	attributes attr.Item // may have more attributes than were requested
	size       int       // the size of the whole item
	text       []byte    // the JSON of the whole item, which may alias the stored value
}

// attributesToDecode returns the names for decodePartialItem: the table's key attributes and the given ones.
func (t *tableInfo) attributesToDecode(used ...[]string) []string {
	names := slices.Concat(append(used, t.Key.Names())...)
	slices.Sort(names)
	return names
}

// decodePartialItem is like decodeItem, but need not build attributes other than names.
func (t *tableInfo) decodePartialItem(key client.Key, versions []client.Version, names []string) (partialItem, error) {
	if len(versions) == 0 {
		return partialItem{}, nil
	}
	text := versions[0].Value
	if attributes, size, ok := attr.ParseAttributes(text, names); ok && t.hasKey(attributes, key) {
		return partialItem{attributes, size, text}, nil
	}
	// A response cannot copy this value. It has stream records, or it is invalid, or a native write of
	// release 0.3 has stored it without normalizing it.
	item, err := t.decodeItem(key, versions)
	if item == nil {
		return partialItem{}, err
	}
	return partialItem{item, item.Size(), item.Encode()}, nil
}

// storedBytes returns the length of an item's JSON, or 0 if it does not exist.
func storedBytes(versions []client.Version) int { return len(storedValue(versions)) }

func storedValue(versions []client.Version) []byte {
	if len(versions) == 0 {
		return nil
	}
	return versions[0].Value
}
