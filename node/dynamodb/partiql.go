package dynamodb

import (
	"context"
	"encoding/json"

	"github.com/starling-db/starling/node/dynamodb/attr"
	"github.com/starling-db/starling/node/dynamodb/expr"
	"github.com/starling-db/starling/node/dynamodb/table"
)

// PartiQL is a front end. A statement becomes an itemRead, an itemWrite, a Scan or some Query requests, and
// so has their permissions, quotas, limits and stream records.

// statementParams holds the parameters that single statements, batches and transactions share.
type statementParams struct {
	Statement                           string       `check:"required"`
	Parameters                          []attr.Value `json:",omitempty"`
	ReturnValuesOnConditionCheckFailure string       `check:"enum=ALL_OLD|NONE"`
}

// statement is a parsed statementParams.
type statement struct {
	*expr.Statement
	returnItemOnFailure bool
}

func (in *statementParams) parse() (statement, error) {
	s, err := expr.ParseStatement(in.Statement, in.Parameters)
	return statement{s, in.ReturnValuesOnConditionCheckFailure == "ALL_OLD"}, asValidationError(err)
}

var (
	errMisplacedExists = invalidf("EXISTS can be used only in ExecuteTransaction")
	errMixedStatements = invalidf("a batch or transaction cannot mix SELECT with other statements")
)

type executeStatementInput struct {
	statementParams
	capacityParams
	ConsistentRead bool
	Limit          *int32  `check:"min=1"`
	NextToken      *string `check:"min=1,max=32768"`
}

type executeStatementOutput struct {
	Items            []json.RawMessage `json:",omitzero"` // encodeResponse always writes it
	NextToken        string            `json:",omitempty"`
	LastEvaluatedKey attr.Item         `json:",omitempty"`
	ConsumedCapacity *consumedCapacity `json:",omitempty"`
}

func (r *request) executeStatement(ctx context.Context, in *executeStatementInput) (any, error) {
	s, err := in.parse()
	switch {
	case err != nil:
		return nil, err
	case s.Verb == expr.VerbSelect:
		return r.executeSelect(ctx, in, s.Statement)
	case s.Verb == expr.VerbExists:
		return nil, errMisplacedExists
	case in.NextToken != nil:
		return nil, errInvalidNextToken
	case s.Verb == expr.VerbDelete:
		ctx = r.node.WithPacing(ctx)
	}
	ctx, cancel := context.WithTimeout(ctx, r.node.Config.RequestTimeout) // only a SELECT may take longer
	defer cancel()
	w, err := r.statementWrite(ctx, s)
	if err != nil {
		return nil, err
	}
	change, err := r.executeWrite(ctx, w, s.ReturnValues)
	if err != nil {
		return nil, err
	}
	meter := in.newMeter()
	meter.addWrite(w.table, change)
	out := executeStatementOutput{ConsumedCapacity: meter.singleTableCapacity()}
	if item := w.returnedValues(change, s.ReturnValues); item != nil {
		out.Items = append(out.Items, item.Encode())
	}
	return out, nil
}

func plannerSchema(key table.Key) expr.KeySchema {
	return expr.KeySchema{Names: key.Names(), NumPartition: len(key.Partition), CheckValues: key.CheckValues}
}

var writeKindsByVerb = map[expr.Verb]writeKind{
	expr.VerbInsert: kindPut, expr.VerbUpdate: kindUpdate, expr.VerbDelete: kindDelete, expr.VerbExists: kindConditionCheck,
}

// statementWrite is like parseWrite, for any statement but SELECT.
func (r *request) statementWrite(ctx context.Context, s statement) (w *itemWrite, err error) {
	w = &itemWrite{
		kind: writeKindsByVerb[s.Verb], update: s.Update,
		isInsert: s.Verb == expr.VerbInsert, returnItemOnFailure: s.returnItemOnFailure,
	}
	if w.table, err = r.findTable(ctx, s.Table); err != nil {
		return nil, err
	}
	if w.item, w.condition, err = s.SingleItem(plannerSchema(w.table.Key)); err != nil {
		return nil, asValidationError(err)
	}
	if err := w.resolveKey(); err != nil {
		return nil, err
	}
	return w, r.authorizeWrite(ctx, w)
}

// statementRead is like parseGet, for a SELECT in a batch or transaction.
func (r *request) statementRead(ctx context.Context, s statement) (read itemRead, err error) {
	read.projection = s.Columns
	if read.table, err = r.findTable(ctx, s.Table); err != nil {
		return read, err
	}
	var key attr.Item
	if key, read.filter, err = s.SingleItem(plannerSchema(read.table.Key)); err == nil {
		read.key, err = read.table.ParseKey(key)
	}
	read.names = read.table.attributesToDecode(read.projection.Attributes(), read.filter.Attributes())
	return read, asValidationError(err)
}

type executeTransactionInput struct {
	TransactStatements []statementParams `check:"required,min=1,max=100"`
	ClientRequestToken *string           `check:"min=1,max=36"`
	capacityParams
}

func (r *request) executeTransaction(ctx context.Context, in *executeTransactionInput) (any, error) {
	var reads []itemRead
	var writes []*itemWrite
	n := len(in.TransactStatements)
	err := parseActions(n, n, func(i int) error {
		s, err := in.TransactStatements[i].parse()
		switch {
		case err != nil:
		case s.ReturnValues != "":
			err = invalidf("RETURNING cannot be used in a transaction")
		case s.Verb == expr.VerbSelect:
			var read itemRead
			read, err = r.statementRead(ctx, s)
			reads = append(reads, read)
		default:
			var w *itemWrite
			w, err = r.statementWrite(ctx, s)
			writes = append(writes, w)
		}
		if reads != nil && writes != nil {
			return errMixedStatements
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	if writes == nil { // SDKs send a token with reads too, but repeating those is harmless
		return r.readSnapshot(ctx, reads, in.newMeter())
	}
	response, err := r.commitTransaction(ctx, writes, in.ClientRequestToken, in.TransactStatements, in.newMeter())
	if err != nil {
		return nil, err
	}
	response["Responses"] = []getItemOutput{} // DynamoDB sends the empty list, and SQL drivers require it
	return response, nil
}
