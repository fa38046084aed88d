package dynamodb

import (
	"context"
	"encoding/json"
	"time"

	"github.com/starling-db/starling/node/admission"
	"github.com/starling-db/starling/node/dynamodb/expr"
)

// plannedQueryBytes estimates the memory of one query in a plan.
const plannedQueryBytes = 1024

// selection builds one page of a SELECT from a scan or from consecutive queries.
type selection struct {
	statement *expr.Statement
	plan      expr.Plan
	params    pageParams
	page      *page // that of the latest query, which includes the results of its predecessors
}

// extend makes p continue the selection, so that a page's limits apply to all queries together.
func (s *selection) extend(p *page) {
	p.where, p.projection = s.statement.Where, s.statement.Columns
	p.out, p.evaluatedBytes, p.responseBytes = s.page.out, s.page.evaluatedBytes, s.page.responseBytes
	p.receivedBytes = s.page.receivedBytes
	s.page = p
}

func (r *request) planSelect(ctx context.Context, in *executeStatementInput, parsed *expr.Statement) (s *selection, err error) {
	s = &selection{statement: parsed}
	s.params = pageParams{
		TableName: parsed.Table, IndexName: parsed.Index, Limit: in.Limit, ConsistentRead: in.ConsistentRead,
		capacityParams: in.capacityParams, prepare: s.extend,
	}
	s.page = &page{request: r, in: &s.params, out: pageOutput{Items: []json.RawMessage{}}}
	if err := s.page.findTableAndIndex(ctx); err != nil {
		return nil, err
	}
	key := s.page.table.Key
	if s.page.index != nil {
		key = s.page.index.Key
	}
	if s.plan, err = parsed.Plan(plannerSchema(key)); err != nil {
		return nil, asValidationError(err)
	}
	// AND multiplies queries, so the memory reserved for the statement's text does not cover its plan.
	s.page.responseBytes = len(s.plan.Queries) * plannedQueryBytes / jsonMemoryFactor
	return s, r.reserveResponseMemory(ctx, s.page.responseBytes)
}

func (r *request) executeSelect(ctx context.Context, in *executeStatementInput, parsed *expr.Statement) (any, error) {
	s, err := r.planSelect(ctx, in, parsed)
	if err != nil {
		return nil, err
	}
	from, err := in.startPosition(s.numSteps())
	if err != nil {
		return nil, err
	}
	next, err := s.fill(ctx, from)
	if err != nil {
		return nil, err
	}
	out := executeStatementOutput{Items: s.page.out.Items, LastEvaluatedKey: next.after, ConsumedCapacity: s.page.out.ConsumedCapacity}
	if next.step < s.numSteps() {
		out.NextToken = in.tokenFor(next)
	}
	return out, nil
}

func (s *selection) numSteps() int {
	if s.plan.IsScan {
		return 1
	}
	return len(s.plan.Queries)
}

// fill runs the plan until the page is full, and returns the position of the next page.
func (s *selection) fill(ctx context.Context, from selectPosition) (selectPosition, error) {
	if s.numSteps() == 0 { // no call will charge the request
		s.page.reportCapacity()
		return from, s.page.node.AdmitRate(ctx, 1, 0)
	}
	at := from
	// The last query may take another maxPageTime, which must fit in the request's timeout.
	for start := time.Now(); at.step < s.numSteps() && time.Since(start) < maxPageTime/2; {
		stepCtx, completed := ctx, s.page
		if at.step > from.step {
			// A plan can have many queries, so each must pass the rate quota and admission control. Their total
			// latency would also lower the concurrency limit of short requests.
			admission.ReleaseAdaptivePermit(ctx)
			stepCtx = admission.WithAPIRateState(ctx, new(admission.APIRateState))
		}
		err := s.runStep(stepCtx, at)
		if at.step > from.step && hasErrorType(err, throttled) { // a retry would pay for the earlier queries again
			s.page = completed
			break
		}
		if at.after = s.page.out.LastEvaluatedKey; err != nil || at.after != nil {
			return at, err
		}
		at.step++
	}
	return at, nil
}

func (s *selection) runStep(ctx context.Context, at selectPosition) (err error) {
	params := s.params
	if params.ExclusiveStartKey = at.after; s.plan.IsScan {
		_, err = s.page.scan(ctx, &scanInput{pageParams: params})
	} else {
		_, err = s.page.query(ctx, &queryInput{
			pageParams: params, KeyConditions: s.plan.Queries[at.step], ScanIndexForward: new(!s.plan.Reverse),
		})
	}
	return err
}
