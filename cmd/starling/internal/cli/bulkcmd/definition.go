package bulkcmd

import (
	"encoding/json"
	"errors"
	"fmt"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/node/dynamodb/table"
)

// bucketDefinition holds the schema, indexes, quota and quorum mode of an exported bucket. It is a field of
// the items' lines, because readers of an export expect every line to be an item.
type bucketDefinition struct {
	// Table is the portableTableSchema of a DynamoDB table, and Schema is the schema of any other bucket.
	Table    json.RawMessage   `json:"table,omitempty"`
	Schema   []byte            `json:"schema_base64,omitempty"`
	Indexes  []indexDefinition `json:"indexes,omitempty"`
	MaxBytes int64             `json:"max_bytes,omitempty"`
	Strict   bool              `json:"strict,omitempty"`
	// Omitted means that only the first line of the export has the other fields.
	Omitted bool `json:"omitted,omitempty"`
}

type indexDefinition struct {
	Name   string              `json:"name"`
	Fields []client.IndexField `json:"fields"`
}

const (
	// A definition of up to maxRepeatedDefinitionBytes is on every line, so that an export can be
	// filtered, sorted or split. A larger one is replaced by omittedDefinition after the first line.
	maxRepeatedDefinitionBytes = 1 << 10
	omittedDefinition          = `{"omitted":true}`
	// maxDefinitionBytes limits the memory for decoding. No bucket has such a large definition.
	maxDefinitionBytes = 2 << 20
)

// isTable reports whether b is a DynamoDB table, even one whose schema this release cannot read.
func isTable(b *client.Bucket) bool {
	_, err := table.ParseSchema(b.Schema)
	return b.Conflict == client.ConflictLinearizable && !errors.Is(err, table.ErrNotTable)
}

// encodeDefinition returns nil if b has no schema, indexes or quota, and is not strict.
func encodeDefinition(b *client.Bucket) []byte {
	if b.Schema == "" && len(b.Indexes) == 0 && b.MaxBytes == 0 && !b.Strict {
		return nil
	}
	d := bucketDefinition{MaxBytes: b.MaxBytes, Strict: b.Strict}
	if isTable(b) {
		d.Table = portableTableSchema([]byte(b.Schema))
	} else {
		d.Schema = []byte(b.Schema)
	}
	for _, ix := range b.Indexes {
		d.Indexes = append(d.Indexes, indexDefinition{ix.Name, ix.Fields})
	}
	text, _ := json.Marshal(d) // every field can be encoded
	return text
}

func parseDefinition(text []byte) (*bucketDefinition, error) {
	if len(text) > maxDefinitionBytes {
		return nil, fmt.Errorf("its definition has %d bytes (maximum %d)", len(text), maxDefinitionBytes)
	}
	d := new(bucketDefinition)
	if err := json.Unmarshal(text, d); err != nil {
		return nil, fmt.Errorf("invalid definition: %w", err)
	}
	return d, nil
}

// portableTableSchema removes the settings that a copy does not inherit. TTL would delete the items
// of an old export as they arrive, a stream would refuse them, and encryption and recovery depend on
// the cluster. Tags and deletion protection are left out as in a restore.
func portableTableSchema(schema []byte) []byte {
	var members map[string]json.RawMessage
	_ = json.Unmarshal(schema, &members) // invalid text becomes null, which table.ParseSchema rejects
	for _, name := range []string{
		"Name", "Revision", "TTLAttribute", "TTLBucketID", "Stream", "Encryption", "PointInTimeRecovery",
		"Tags", "DeletionProtection",
	} {
		delete(members, name)
	}
	text, _ := json.Marshal(members) // the members are valid JSON
	return text
}
