package dynamodb

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/protocol/tableitem"
	"github.com/starling-db/starling/node/dynamodb/table"
)

const (
	billingProvisioned = "PROVISIONED"
	billingOnDemand    = "PAY_PER_REQUEST"
	// newTableIndexTimeout limits how long CreateTable waits for the new table's empty indexes to become
	// ready.
	newTableIndexTimeout = 5 * time.Second
)

type keySchemaElement struct {
	AttributeName string `check:"required,max=255"`
	KeyType       string `check:"required,enum=HASH|RANGE"`
}

type indexDefinition struct {
	IndexName  string             `check:"required,name"`
	KeySchema  []keySchemaElement `check:"required"`
	Projection table.Projection   `check:"required"`
	table.Capacity
}

// attributeDefinitions lists the types of the key attributes in a request.
type attributeDefinitions []table.Attribute

func (defs attributeDefinitions) parseKey(elements []keySchemaElement) (key table.Key, _ error) {
	for _, e := range elements {
		switch i := slices.IndexFunc(defs, func(a table.Attribute) bool { return a.Name == e.AttributeName }); {
		case i < 0:
			return key, invalidf("key attribute %q is not in AttributeDefinitions", e.AttributeName)
		case e.KeyType == "RANGE":
			key.Sort = append(key.Sort, defs[i])
		case len(key.Sort) > 0:
			return key, invalidf("KeySchema must list the HASH key before the RANGE key")
		default:
			key.Partition = append(key.Partition, defs[i])
		}
	}
	return key, nil
}

// checkTypes returns an error if defs gives one of the attributes another type.
func (defs attributeDefinitions) checkTypes(attributes []table.Attribute) error {
	for _, existing := range attributes {
		hasOtherType := func(a table.Attribute) bool { return a.Name == existing.Name && a.Type != existing.Type }
		if slices.ContainsFunc(defs, hasOtherType) {
			return invalidf("key attribute %q has type %s, which cannot be changed", existing.Name, existing.Type)
		}
	}
	return nil
}

func (defs attributeDefinitions) addIndex(s *table.Schema, d indexDefinition, local bool) error {
	key, err := defs.parseKey(d.KeySchema)
	s.Indexes = append(s.Indexes,
		table.Index{Name: d.IndexName, Local: local, Key: key, Projection: d.Projection, Capacity: d.Capacity})
	return err
}

// tableSettings holds the parameters that CreateTable and UpdateTable share.
type tableSettings struct {
	BillingMode               string `check:"enum=PROVISIONED|PAY_PER_REQUEST"`
	TableClass                string `check:"enum=STANDARD|STANDARD_INFREQUENT_ACCESS"`
	DeletionProtectionEnabled *bool
	table.Capacity
	StreamSpecification *streamSpecification
	SSESpecification    *sseSpecification
}

// applyTo changes the settings of s that the request specifies, and validates the resulting schema.
func (in *tableSettings) applyTo(s *table.Schema) error {
	if in.DeletionProtectionEnabled != nil {
		s.DeletionProtection = *in.DeletionProtectionEnabled
	}
	s.BillingMode = cmp.Or(in.BillingMode, s.BillingMode, billingProvisioned)
	s.TableClass = cmp.Or(in.TableClass, s.TableClass)
	in.SSESpecification.applyTo(s)
	updateCapacity(&s.Capacity, in.Capacity)
	err := cmp.Or(asValidationError(s.Validate()), checkCapacity(s.BillingMode, s.Name, s.Capacity))
	for _, ix := range s.Indexes {
		if !ix.Local {
			err = cmp.Or(err, checkCapacity(s.BillingMode, ix.Name, ix.Capacity))
		}
	}
	return err
}

func updateCapacity(c *table.Capacity, update table.Capacity) {
	c.ProvisionedThroughput = cmp.Or(update.ProvisionedThroughput, c.ProvisionedThroughput)
	if u := update.OnDemandThroughput; u != nil {
		old := cmp.Or(c.OnDemandThroughput, u)
		c.OnDemandThroughput = &table.OnDemandThroughput{
			MaxReadRequestUnits:  cmp.Or(u.MaxReadRequestUnits, old.MaxReadRequestUnits),
			MaxWriteRequestUnits: cmp.Or(u.MaxWriteRequestUnits, old.MaxWriteRequestUnits),
		}
	}
	if u := update.WarmThroughput; u != nil {
		old := cmp.Or(c.WarmThroughput, u)
		c.WarmThroughput = &table.WarmThroughput{
			ReadUnitsPerSecond:  cmp.Or(u.ReadUnitsPerSecond, old.ReadUnitsPerSecond),
			WriteUnitsPerSecond: cmp.Or(u.WriteUnitsPerSecond, old.WriteUnitsPerSecond),
		}
	}
}

// checkCapacity checks that the throughput settings of a table or index fit the billing mode.
func checkCapacity(billingMode, name string, c table.Capacity) error {
	switch units := *cmp.Or(c.ProvisionedThroughput, new(table.ProvisionedThroughput)); {
	case billingMode == billingOnDemand && units != table.ProvisionedThroughput{}:
		return invalidf("%s cannot have ProvisionedThroughput if BillingMode is %s", name, billingMode)
	case billingMode == billingProvisioned && min(units.ReadCapacityUnits, units.WriteCapacityUnits) < 1:
		return invalidf("%s requires a positive ProvisionedThroughput unless BillingMode is %s", name, billingOnDemand)
	case billingMode == billingProvisioned && c.OnDemandThroughput != nil:
		return invalidf("%s cannot have OnDemandThroughput if BillingMode is %s", name, billingMode)
	}
	return nil
}

type createTableInput struct {
	TableName              string               `check:"required"`
	AttributeDefinitions   attributeDefinitions `check:"required"`
	KeySchema              []keySchemaElement   `check:"required"`
	GlobalSecondaryIndexes []indexDefinition    `check:"min=1"`
	LocalSecondaryIndexes  []indexDefinition    `check:"min=1"`
	Tags                   []tag
	tableSettings
}

func (in *createTableInput) schema() (s *table.Schema, err error) {
	s = &table.Schema{Format: table.Format}
	if s.Name, err = parseTableName(in.TableName); err != nil {
		return nil, err
	}
	s.Key, err = in.AttributeDefinitions.parseKey(in.KeySchema)
	for _, d := range in.GlobalSecondaryIndexes {
		err = cmp.Or(err, in.AttributeDefinitions.addIndex(s, d, false))
	}
	for _, d := range in.LocalSecondaryIndexes {
		err = cmp.Or(err, in.AttributeDefinitions.addIndex(s, d, true))
	}
	if err := cmp.Or(err, in.applyTo(s), addTags(s, in.Tags), in.StreamSpecification.applyTo(s, tableitem.Enabled, 0)); err != nil {
		return nil, err
	}
	if len(in.AttributeDefinitions) != len(s.KeyAttributes()) {
		return nil, invalidf("AttributeDefinitions must list each key attribute once, and no other attributes")
	}
	return s, nil
}

func (r *request) createTable(ctx context.Context, in *createTableInput) (any, error) {
	if err := in.SSESpecification.check(r.node.Config.EncryptedVolumes); err != nil {
		return nil, err
	}
	r.chooseShards(in.StreamSpecification)
	s, err := in.schema()
	if err != nil {
		return nil, err
	}
	s.Revision = uuid.NewString()
	bucket := client.Bucket{Name: s.Name, Conflict: client.ConflictLinearizable, Schema: s.Encode()}
	for _, ix := range s.Indexes {
		bucket.Indexes = append(bucket.Indexes, client.Index{Name: ix.Name, Fields: ix.Fields()})
	}
	if bucket, _, err = r.client.CreateBucket(ctx, bucket); errors.Is(err, client.ErrBucketExists) {
		if r.localTable(s.Name) == nil {
			return nil, errorf(resourceInUse, "a bucket that is not a table already has the name %s", s.Name)
		}
		return nil, errorf(resourceInUse, "Table already exists: %s", s.Name)
	} else if err != nil {
		return nil, err
	}
	if s.Stream != nil {
		if err := r.openNewStream(ctx, s.Name); err != nil {
			return nil, err
		}
	}
	waitCtx, cancel := context.WithTimeout(ctx, newTableIndexTimeout)
	defer cancel()
	var building []string
	for _, ix := range s.Indexes {
		if r.client.Indexes(s.Name).Wait(waitCtx, ix.Name, nil) != nil {
			building = append(building, ix.Name)
		}
	}
	return jsonObject{"TableDescription": newTableDescription(s, bucket, building, 0)}, nil
}
