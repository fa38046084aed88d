package dynamodb

import (
	"context"

	"github.com/starling-db/starling/node/dynamodb/table"
)

type updateTableInput struct {
	TableName                   string `check:"required"`
	AttributeDefinitions        attributeDefinitions
	GlobalSecondaryIndexUpdates []indexUpdate
	tableSettings
}

type indexUpdate struct {
	Create *indexDefinition
	Update *struct {
		IndexName string `check:"required,name"`
		table.Capacity
	}
	Delete *struct {
		IndexName string `check:"required,name"`
	}
}

// indexChange names the index, if any, that an UpdateTable request creates or deletes.
type indexChange struct{ createdName, deletedName string }

func (in *updateTableInput) indexChange() (c indexChange, _ error) {
	if len(in.GlobalSecondaryIndexUpdates) == 0 && in.tableSettings == (tableSettings{}) {
		return c, invalidf("UpdateTable requires at least one setting or index to change")
	}
	for _, u := range in.GlobalSecondaryIndexUpdates {
		switch {
		case !exactlyOne(u.Create != nil, u.Update != nil, u.Delete != nil):
			return c, invalidf("each of GlobalSecondaryIndexUpdates must have exactly one of Create, Update and Delete")
		case u.Update != nil:
		case c != indexChange{}:
			return c, errorf(limitExceeded, "a request can create or delete only one index")
		case u.Create != nil:
			c.createdName = u.Create.IndexName
		default:
			c.deletedName = u.Delete.IndexName
		}
	}
	return c, nil
}

// changeSchema applies the request to t. It does not remove a deleted index from the schema. The
// caller drops the bucket's underlying index instead, and newTableInfo then ignores the schema's
// entry.
func (in *updateTableInput) changeSchema(t *tableInfo) error {
	if in.BillingMode != "" && in.BillingMode != t.BillingMode {
		t.ProvisionedThroughput, t.OnDemandThroughput = nil, nil
		for i := range t.Indexes {
			t.Indexes[i].ProvisionedThroughput, t.Indexes[i].OnDemandThroughput = nil, nil
		}
	}
	for _, u := range in.GlobalSecondaryIndexUpdates {
		if err := u.applyTo(t, in.AttributeDefinitions); err != nil {
			return err
		}
	}
	if err := in.AttributeDefinitions.checkTypes(t.KeyAttributes()); err != nil {
		return err
	}
	return in.applyTo(t.Schema)
}

func (u indexUpdate) applyTo(t *tableInfo, defs attributeDefinitions) error {
	switch {
	case u.Delete != nil && t.hasOrphanedIndex(u.Delete.IndexName):
		return nil
	case u.Delete != nil:
		_, err := t.globalIndex(u.Delete.IndexName)
		return err
	case u.Update != nil:
		ix, err := t.globalIndex(u.Update.IndexName)
		if err == nil {
			updateCapacity(&ix.Capacity, u.Update.Capacity)
		}
		return err
	case len(t.Indexes)-t.NumLocalIndexes() >= table.MaxGlobalIndexes:
		return errorf(limitExceeded, "a table can have at most %d global secondary indexes", table.MaxGlobalIndexes)
	}
	if t.Index(u.Create.IndexName) != nil {
		return indexExistsError(u.Create.IndexName)
	}
	if err := defs.addIndex(t.Schema, *u.Create, false); err != nil {
		return err
	}
	return t.checkCanAdopt(t.Index(u.Create.IndexName))
}

func (t *tableInfo) globalIndex(name string) (*table.Index, error) {
	if ix := t.Index(name); ix != nil && !ix.Local {
		return ix, nil
	}
	return nil, errorf(resourceNotFound, "table %s has no global secondary index %s", t.Name, name)
}

func (r *request) updateTable(ctx context.Context, in *updateTableInput) (any, error) {
	if err := in.SSESpecification.check(r.node.Config.EncryptedVolumes); err != nil {
		return nil, err
	}
	change, err := in.indexChange()
	if err != nil {
		return nil, err
	}
	t, err := r.alterSchema(ctx, in.TableName, func(t *tableInfo) error {
		if err := in.changeSchema(t); err != nil {
			return err
		}
		return r.updateStream(ctx, in.StreamSpecification, t)
	})
	switch {
	case err != nil:
	case change.createdName != "":
		err = r.createIndex(ctx, t.Name, *t.Index(change.createdName))
	case change.deletedName != "":
		err = r.client.Indexes(t.Name).Drop(ctx, change.deletedName)
	}
	if err != nil {
		return nil, err
	}
	if in.StreamSpecification != nil {
		r.awaitStream(ctx, t)
	}
	d, err := r.fetchTableDescription(ctx, t)
	for i, ix := range d.GlobalSecondaryIndexes {
		if ix.IndexName == change.deletedName {
			d.GlobalSecondaryIndexes[i].IndexStatus = "DELETING"
		}
	}
	return jsonObject{"TableDescription": d}, err
}

// tableNameInput is the input of an operation whose only parameter is the table.
type tableNameInput struct {
	TableName string `check:"required"`
}

func (r *request) deleteTable(ctx context.Context, in *tableNameInput) (any, error) {
	t, err := r.findAlterableTable(ctx, in.TableName)
	if err != nil {
		return nil, err
	}
	if t.DeletionProtection {
		return nil, invalidf("table %s is protected against deletion; disable its deletion protection first", t.Name)
	}
	if err := r.drainStream(ctx, t); err != nil {
		return nil, err
	}
	d := newTableDescription(t.Schema, t.clientBucket(), nil, r.visibleGeneration(t))
	d.TableStatus = "DELETING"
	return jsonObject{"TableDescription": d}, r.client.DropBucket(ctx, t.Name)
}
