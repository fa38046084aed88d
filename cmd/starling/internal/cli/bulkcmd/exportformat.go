package bulkcmd

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/cmd/starling/internal/cli/render"
	"github.com/starling-db/starling/internal/encoding/jsonscan"
)

// exportKeyFields names the JSON fields that hold an item's key in the output of "starling export
// -o json". An import recognizes that format only if --partition-key and --sort-key are unset or
// name these fields. Otherwise it stores each line as an ordinary JSON value.
var exportKeyFields = keyFields{Partition: "partition_key", Sort: "sort_key"}

var errNotExportFormat = errors.New(
	"row is not in the export format (starling export -o json) that the preceding rows use")

// exportedItem is one line of an export in JSON.
type exportedItem struct {
	render.Item
	// ConflictPolicy is the bucket's conflict policy, omitted if the policy is siblings. It is repeated
	// on every line instead of in a header, so that any subset of the lines can be imported.
	ConflictPolicy string `json:"conflict,omitempty"`
	// Definition is a bucketDefinition, omitted if the bucket has neither a schema nor indexes.
	Definition json.RawMessage `json:"definition,omitempty"`
	// Explain hides Item.Explain, which would decode arbitrary JSON into much larger maps and lists.
	Explain json.RawMessage `json:"explain,omitempty"`
}

// parseExportLine parses a line written by export -o json.
func parseExportLine(line []byte) (*exportedItem, error) {
	if hasTooManyVersions(line) {
		return nil, errNotExportFormat
	}
	var item exportedItem
	if err := json.Unmarshal(line, &item); err != nil || item.Bucket == "" || len(item.Versions) == 0 ||
		(item.PartitionKey == nil) == (item.PartitionKeyBase64 == nil) {
		return nil, errNotExportFormat
	}
	for _, v := range item.Versions {
		if v.HLC == "" || v.Actor == "" || v.Time == "" {
			return nil, errNotExportFormat
		}
	}
	return &item, nil
}

// maxExportedVersions is the most versions that an item can have.
const maxExportedVersions = 4096

// hasTooManyVersions counts the versions in a line before they are allocated.
func hasTooManyVersions(line jsonObject) bool {
	count := 0
	for name, value := range line.fields {
		if bytes.EqualFold(name, []byte("versions")) {
			for range jsonscan.Elements(value) {
				count++
			}
		}
	}
	return count > maxExportedVersions
}

func (item *exportedItem) key() (key client.Key, err error) {
	if key.Partition, err = decodeTextOrBase64(item.PartitionKey, item.PartitionKeyBase64); err != nil {
		return key, fmt.Errorf("invalid partition key: %w", err)
	}
	if key.Sort, err = decodeTextOrBase64(item.SortKey, item.SortKeyBase64); err != nil {
		return key, fmt.Errorf("invalid sort key: %w", err)
	}
	return key, nil
}

// toPutItems returns the writes that recreate the item under key: one for each value that has not expired by
// now, oldest first.
func (item *exportedItem) toPutItems(key client.Key, now time.Time) (_ []client.PutItem, err error) {
	var puts []client.PutItem
	for _, v := range item.Versions {
		if v.Tombstone {
			continue
		}
		put := client.PutItem{Key: key}
		if v.Value == nil && v.ValueBase64 == nil {
			return nil, errors.New("item has no value; the output of --keys-only cannot be imported")
		}
		if put.Value, err = decodeTextOrBase64(v.Value, v.ValueBase64); err != nil {
			return nil, fmt.Errorf("invalid value: %w", err)
		}
		if v.Expires != "" {
			at, err := time.Parse(time.RFC3339, v.Expires)
			if err != nil {
				return nil, fmt.Errorf("invalid expiration time: %w", err)
			}
			if put.TTL = at.Sub(now); put.TTL <= 0 {
				continue
			}
		}
		puts = append(puts, put)
	}
	return puts, nil
}

// decodeTextOrBase64 returns the bytes of a JSON field that is given either as plain text or in
// base64. It is the inverse of render.TextOrBase64.
func decodeTextOrBase64(plain, encoded *string) ([]byte, error) {
	switch {
	case encoded != nil:
		return base64.StdEncoding.DecodeString(*encoded)
	case plain != nil:
		return []byte(*plain), nil
	}
	return nil, nil
}
