package bulkcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/cmd/starling/internal/cli/render"
	"github.com/starling-db/starling/node/dynamodb/table"
)

// prepareBucket creates a missing target bucket, and adapts the import to its conflict policy.
// It must be called after the first row has been read, because the rows of an export carry the
// conflict policy of the original bucket.
func (i *importer) prepareBucket(ctx context.Context) error {
	name, bucket := i.flags.bucket, i.flags.targetBucket
	if bucket == nil && i.flags.noCreate {
		return fmt.Errorf("import: bucket %s: %w", name, client.ErrUnknownBucket)
	}
	policy := cmp.Or(i.exportedPolicy, client.ConflictSiblings)
	if bucket != nil {
		policy = bucket.Conflict
	}
	if i.flags.keepSiblings && policy != client.ConflictSiblings {
		return cmdenv.Usagef(
			"import: --keep-siblings requires a bucket that keeps siblings, but the conflict policy of bucket %s is %s",
			name, render.ConflictPolicyName(policy))
	}
	if bucket == nil {
		if err := i.createBucket(ctx, policy); err != nil {
			return err
		}
	} else if i.definition != nil {
		i.noteDifferences(bucket)
	}
	if i.exportedPolicy != client.ConflictDefault && i.exportedPolicy != policy {
		i.env.Notef("The export comes from a bucket with conflict policy %s, "+
			"but the target bucket %s already exists and will keep its current policy (%s).",
			render.ConflictPolicyName(i.exportedPolicy), name, render.ConflictPolicyName(policy))
	}
	i.keepLatestOnly = policy != client.ConflictSiblings
	i.setsCounters = policy == client.ConflictCounter
	i.replacesSiblings = !i.keepLatestOnly && !i.flags.keepSiblings
	return nil
}

// tableName matches the names under which the DynamoDB API finds a table.
var tableName = regexp.MustCompile(`^[\w.-]{3,255}$`)

// adoptDefinition records the first definition in an export. If the import is going to create a table,
// it also sets the schema against which the rows are checked.
func (i *importer) adoptDefinition(text []byte) (err error) {
	if i.definition != nil {
		return nil
	}
	i.definition, err = parseDefinition(text)
	if err != nil || i.flags.targetBucket != nil || i.flags.noCreate {
		return err
	}
	if i.definition.Omitted {
		return errors.New("its definition is only in the first line of the export; " +
			"import that line first, or create the bucket yourself")
	}
	if i.definition.Table == nil {
		return nil
	}
	if !tableName.MatchString(i.flags.bucket) {
		return fmt.Errorf("it is a DynamoDB table, whose name must consist of 3 to 255 letters, digits, "+
			"'_', '.' and '-', got %q", i.flags.bucket)
	}
	i.flags.tableSchema, err = table.ParseSchema(string(portableTableSchema(i.definition.Table)))
	if err != nil {
		return err
	}
	// Revision stays empty, so that concurrent imports of an export's parts create identical tables.
	i.flags.tableSchema.Name = i.flags.bucket
	i.exportedPolicy = client.ConflictLinearizable
	return nil
}

func (i *importer) createBucket(ctx context.Context, policy client.Conflict) error {
	bucket := client.Bucket{Name: i.flags.bucket, Conflict: policy}
	if i.definition != nil {
		bucket.Schema, bucket.MaxBytes = string(i.definition.Schema), i.definition.MaxBytes
		bucket.Strict = i.definition.Strict
		for _, ix := range i.definition.Indexes {
			bucket.Indexes = append(bucket.Indexes, client.Index{Name: ix.Name, Fields: ix.Fields})
		}
	}
	if i.flags.tableSchema != nil {
		bucket.Schema = i.flags.tableSchema.Encode()
	}
	created, _, err := i.client.CreateBucket(ctx, bucket)
	if err != nil {
		return err
	}
	i.in.baseState.BucketID = created.ID
	if i.flags.tableSchema != nil {
		i.env.Notef("Created DynamoDB table %s (N=%d). A copy does not inherit TTL, tags, deletion protection, "+
			"or stream, encryption and recovery settings.", created.Name, created.N)
	} else {
		i.env.Notef("Created bucket %s (N=%d, %s).", created.Name, created.N, render.ConflictPolicyName(created.Conflict))
	}
	for _, ix := range created.Indexes {
		i.env.Notef("Created index %s.", ix.Name)
	}
	return nil
}

// noteDifferences reports the parts of the exported definition that an existing bucket lacks.
func (i *importer) noteDifferences(bucket *client.Bucket) {
	if i.definition.Table != nil && i.flags.tableSchema == nil {
		i.env.Notef("The export comes from a DynamoDB table, but bucket %s already exists and is not a table.", bucket.Name)
	}
	if i.definition.Schema != nil && string(i.definition.Schema) != bucket.Schema {
		i.env.Notef("The schema was not copied, because bucket %s already exists.", bucket.Name)
	}
	if i.definition.MaxBytes != 0 && i.definition.MaxBytes != bucket.MaxBytes {
		i.env.Notef("The quota was not copied, because bucket %s already exists.", bucket.Name)
	}
	if i.definition.Strict && !bucket.Strict {
		i.env.Notef("The export comes from a strict bucket, but bucket %s already exists and is not strict.", bucket.Name)
	}
	for _, want := range i.definition.Indexes {
		matches := func(ix client.Index) bool { return ix.Name == want.Name && slices.Equal(ix.Fields, want.Fields) }
		if !slices.ContainsFunc(bucket.Indexes, matches) {
			i.env.Notef("Index %q was not copied, because bucket %s already exists.", want.Name, bucket.Name)
		}
	}
}
