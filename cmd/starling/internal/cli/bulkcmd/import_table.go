package bulkcmd

import (
	"errors"
	"fmt"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/cmd/starling/internal/rows"
	"github.com/starling-db/starling/node/dynamodb/attr"
	"github.com/starling-db/starling/node/dynamodb/table"
)

// formatDynamoDB is the value of --format that requires the target bucket to be a DynamoDB table.
const formatDynamoDB rows.Format = "dynamodb"

func parseImportFormat(s string) (rows.Format, error) {
	if _, err := rows.ParseFormat(s); err != nil && s != string(formatDynamoDB) {
		return rows.Auto, fmt.Errorf("invalid format %q: must be jsonl, json, csv, tsv or dynamodb", s)
	}
	return rows.Format(s), nil
}

// detectDynamoDBTable sets f.tableSchema if the target bucket is a DynamoDB table. It returns an
// error if a flag does not apply to the kind of bucket, such as --partition-key for a table.
func (f *importFlags) detectDynamoDBTable() error {
	err := client.ErrUnknownBucket
	if f.targetBucket != nil {
		f.tableSchema, err = table.ParseSchema(f.targetBucket.Schema)
		if err != nil && !errors.Is(err, table.ErrNotTable) {
			return fmt.Errorf("import: bucket %s: %w", f.bucket, err)
		}
	}
	var flag string
	switch {
	case err != nil && f.format == formatDynamoDB:
		return fmt.Errorf("import: bucket %s: %w; --format dynamodb requires a table created with the DynamoDB API",
			f.bucket, err)
	case err != nil:
		return nil
	case f.keyFields.Partition != "":
		flag = "--partition-key"
	case f.quoteMode != rows.QuotesAuto:
		flag = "--quotes"
	case f.escapeMode != rows.EscapesUnset:
		flag = "--escapes"
	case f.delimiter != "":
		flag = "--delimiter"
	case f.quoteChar != "":
		flag = "--quote-char"
	case f.null != nil:
		flag = "--null"
	case len(f.columns) > 0:
		flag = "--columns"
	case f.format == rows.CSV || f.format == rows.TSV:
		flag = "--format " + string(f.format)
	default:
		return nil
	}
	return cmdenv.Usagef("import: %s does not apply to DynamoDB table %s, which defines its own keys "+
		"and accepts only DynamoDB JSON", flag, f.bucket)
}

// parseDynamoDBRow converts the input row in value to a write to a DynamoDB table, and stores the
// write in r. It accepts an item in DynamoDB JSON, bare or wrapped (see unwrapItem), and a line from
// "starling export -o json".
func (i *importer) parseDynamoDBRow(r *row, value []byte) error {
	itemErr := parseDynamoDBItem(r, i.flags.tableSchema, value)
	if itemErr == nil {
		return nil
	}
	object, jsonErr := parseJSONObject(value)
	if item := unwrapItem(object); item != nil {
		return explainJSONRow(parseDynamoDBItem(r, i.flags.tableSchema, item), item)
	}
	if reason := unsupportedExportReason(value, object); reason != "" {
		return cmdenv.Usagef("import: %s: %s", r.position, reason)
	}
	if jsonErr != nil {
		return explainTextRow(jsonErr, value)
	}
	switch err := i.parseExportRow(r, value); {
	case errors.Is(err, errNotExportFormat):
		return explainJSONRow(itemErr, object)
	case err != nil:
		return err
	}
	return i.convertExportedTableItem(r)
}

// unwrapItem returns the item in {"Item":...}, as in a DynamoDB export or the output of get-item, or in
// {"PutRequest":{"Item":...}}. It returns nil for other objects.
func unwrapItem(object jsonObject) []byte {
	if request := object.field("PutRequest"); request != nil && len(object.firstNames(2)) == 1 {
		object = request
	}
	for name := range object.fields {
		if string(name) != "Item" && string(name) != "ConsumedCapacity" {
			return nil
		}
	}
	return object.field("Item")
}

// convertExportedTableItem checks the result of parseExportRow against the table's schema.
func (i *importer) convertExportedTableItem(r *row) error {
	if r.isExpired {
		return nil
	}
	i.isExportFormat = true
	r.dropSiblings()
	exportedKey := r.key()
	if err := parseDynamoDBItem(r, i.flags.tableSchema, r.item.Value); err != nil {
		return err
	}
	if r.key() != exportedKey {
		return errors.New("the exported key does not match the item's key attributes in this table")
	}
	return nil
}

// parseDynamoDBItem sets the key and value of r from an item in DynamoDB JSON. Unlike PutItem, it accepts
// an invalid index key, because the item may be older than the index.
func parseDynamoDBItem(r *row, schema *table.Schema, text []byte) error {
	item, err := attr.ParseItem(text)
	if err == nil {
		r.item.Key, err = schema.KeyForCopy(item)
	}
	if err != nil {
		return fmt.Errorf("invalid DynamoDB item: %w", err)
	}
	r.item.Value = item.Encode()
	r.isUnindexed = schema.HasInvalidIndexKey(item)
	return nil
}
