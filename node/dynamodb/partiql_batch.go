package dynamodb

import (
	"context"
	"encoding/json"
	"slices"

	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/node/dynamodb/attr"
	"github.com/starling-db/starling/node/dynamodb/expr"
)

type batchExecuteStatementInput struct {
	Statements []struct {
		statementParams
		ConsistentRead bool
	} `check:"required,min=1,max=25"`
	capacityParams
}

// batchStatement is one statement of a batch, with its result.
type batchStatement struct {
	statement
	consistentRead bool
	item           json.RawMessage
	err            error
}

type batchStatementResponse struct {
	TableName string              `json:",omitempty"`
	Item      json.RawMessage     `json:",omitempty"`
	Error     *cancellationReason `json:",omitempty"`
}

func (s *batchStatement) response() (out batchStatementResponse) {
	if s.Statement != nil {
		out.TableName = s.Table
	}
	if s.err == nil {
		out.Item = s.item
		return out
	}
	out.Error = new(reasonFor(s.err))
	return out
}

func (r *request) batchExecuteStatement(ctx context.Context, in *batchExecuteStatementInput) (_ any, err error) {
	var all, selects, others []*batchStatement
	for _, params := range in.Statements {
		s := &batchStatement{consistentRead: params.ConsistentRead}
		all = append(all, s)
		switch s.statement, s.err = params.parse(); {
		case s.err != nil:
		case s.Verb == expr.VerbExists:
			s.err = errMisplacedExists
		case s.Verb == expr.VerbSelect:
			selects = append(selects, s)
		default:
			others = append(others, s)
		}
	}
	meter := in.newMeter()
	switch {
	case others == nil:
		err = r.readStatements(ctx, selects, &meter)
	case selects == nil:
		err = r.writeStatements(ctx, others, &meter)
	default:
		err = errMixedStatements
	}
	if err != nil {
		return nil, err
	}
	// An SDK resends a failed request, which is safe only if none of its statements can have taken effect.
	if !slices.ContainsFunc(all, func(s *batchStatement) bool { return !isRetryable(s.err) }) {
		return nil, replaceErrorType(all[0].err, transactionConflict, throttled)
	}
	responses := make([]batchStatementResponse, len(all))
	for i, s := range all {
		responses[i] = s.response()
		r.closeIfUnhealthy(s.err)
	}
	return meter.addTo(jsonObject{"Responses": responses}), nil
}

// readStatements records the result of each SELECT. It fails only if the whole batch is invalid.
func (r *request) readStatements(ctx context.Context, statements []*batchStatement, meter *capacityMeter) error {
	var valid []*batchStatement
	var reads []*batchRead
	for _, s := range statements {
		read := new(batchRead)
		if read.itemRead, s.err = r.statementRead(ctx, s.statement); s.err == nil {
			valid, reads = append(valid, s), append(reads, read)
		}
	}
	if err := checkDistinct(reads, attr.DuplicateKeys); err != nil {
		return err
	}
	r.executeBatchReads(ctx, reads)
	for i, read := range reads {
		if valid[i].item, valid[i].err = read.item, read.err; read.err == nil {
			meter.addRead(read.table, nil, read.itemSize, valid[i].consistentRead)
		}
	}
	return nil
}

// writeStatements records the result of each write. If it fails, it has written nothing.
func (r *request) writeStatements(ctx context.Context, statements []*batchStatement, meter *capacityMeter) error {
	var valid []*batchStatement
	var writes []*itemWrite
	responseBytes := 0
	for _, s := range statements {
		var w *itemWrite
		if w, s.err = r.statementWrite(ctx, s.statement); s.err != nil {
			continue
		}
		if valid, writes = append(valid, s), append(writes, w); s.returnItemOnFailure || s.ReturnValues != "" {
			responseBytes += attr.MaxItemBytes
		}
	}
	if err := checkDistinct(writes, attr.DuplicateKeys); err != nil {
		return err
	}
	// The actual size is known only after the writes, when it is too late to reject the request.
	if err := r.reserveMemory(ctx, r.node.Pages, &r.responseQuota, int64(responseBytes)); err != nil {
		return err
	}
	if onlyDeletes(writes) {
		ctx = r.node.WithPacing(ctx)
	}
	changes := make([]itemChange, len(writes))
	workers.ParallelFor(len(writes), func(i int) {
		own := r.forParallelWrite()
		defer own.responseQuota.Release()
		changes[i], valid[i].err = own.executeWrite(ctx, writes[i], valid[i].ReturnValues)
	})
	for i, s := range valid {
		if s.err != nil {
			continue
		}
		meter.addWrite(writes[i].table, changes[i])
		if item := writes[i].returnedValues(changes[i], s.ReturnValues); item != nil {
			s.item = item.Encode()
		}
	}
	return nil
}
