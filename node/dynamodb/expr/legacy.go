package expr

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/starling-db/starling/node/dynamodb/attr"
)

// AttributeUpdate is an entry of the AttributeUpdates parameter.
type AttributeUpdate struct {
	Action string     // PUT (the default), ADD or DELETE
	Value  attr.Value // optional for DELETE
}

// LegacyExpected converts Expected, the predecessor of ConditionExpression, to a Condition.
// operator is the request's ConditionalOperator (AND or OR), or "" if it has none.
func (p *Parser) LegacyExpected(m map[string]Expected, operator string) *Condition {
	return joinLegacyConditions(p, "Expected", m, operator)
}

// LegacyConditions translates the parameter named param: KeyConditions, QueryFilter or ScanFilter.
// operator is the request's ConditionalOperator (AND or OR), or "" if it has none. It is ignored
// for KeyConditions.
func (p *Parser) LegacyConditions(param string, m map[string]Comparison, operator string) *Condition {
	if param == keyConditionsParam {
		operator = ""
	}
	// A filter runs for every item that a Query or Scan reads, so limit its cost as for an
	// expression.
	if len(m) > maxOperators {
		p.currentParam = param
		p.failf("there are %d conditions, the limit is %d", len(m), maxOperators)
		return nil
	}
	return joinLegacyConditions(p, param, m, operator)
}

// LegacyUpdate translates the AttributeUpdates parameter.
func (p *Parser) LegacyUpdate(m map[string]AttributeUpdate) *Update {
	if m == nil {
		return nil
	}
	p.beginLegacyParam("AttributeUpdates")
	update := &Update{onlyRemoves: len(m) > 0}
	for _, name := range slices.Sorted(maps.Keys(m)) {
		action, err := m[name].translate()
		if !p.checkLegacyEntry(name, err) {
			return nil
		}
		p.recordError(update.paths.insert(path{{name: name}}, action))
		update.onlyRemoves = update.onlyRemoves && m[name].Action == "DELETE"
	}
	return nilIfFailed(p, update)
}

// LegacyProjection translates the AttributesToGet parameter.
func (p *Parser) LegacyProjection(attributesToGet []string) *Projection {
	if attributesToGet == nil {
		return nil
	}
	p.beginLegacyParam("AttributesToGet")
	if len(attributesToGet) == 0 {
		p.recordError(errEmpty)
	}
	projection := &Projection{}
	for _, name := range slices.Sorted(slices.Values(attributesToGet)) {
		if !p.checkLegacyEntry(name, projection.paths.insert(path{{name: name}}, nil)) {
			return nil
		}
	}
	return nilIfFailed(p, projection)
}

// beginLegacyParam starts parsing param, one of the request parameters that predate expressions.
func (p *Parser) beginLegacyParam(param string) {
	p.currentParam = param
	p.legacyParams = append(p.legacyParams, param)
	p.legacyNameBytes = 0
}

// checkLegacyEntry validates the name of a legacy parameter's entry and records err, the result of
// translating the entry. It reports whether the parser can continue.
func (p *Parser) checkLegacyEntry(name string, err error) bool {
	p.recordError(attr.ValidateName(name))
	// This limit bounds the memory of the parsed parameter, but still lets a request name all
	// attributes of an item.
	if p.legacyNameBytes += len(name); p.legacyNameBytes > attr.MaxItemBytes {
		p.failf("the attribute names have more than %d bytes in total", attr.MaxItemBytes)
	}
	if err != nil {
		p.failf("attribute %.60q: %w", name, err)
	}
	return p.err == nil
}

// legacyCondition is a condition on one attribute in the format that predates expressions: an
// [Expected] or a [Comparison].
type legacyCondition interface {
	translate(attribute *node) (*node, error)
}

// joinLegacyConditions combines the per-attribute conditions in m with operator, which is AND (the default)
// or OR. It returns nil if m is empty.
func joinLegacyConditions[C legacyCondition](p *Parser, param string, m map[string]C, operator string) *Condition {
	if m == nil && operator == "" {
		return nil
	}
	p.beginLegacyParam(param)
	root := newOperation(cmp.Or(Operator(operator), opAnd))
	if root.op != opAnd && root.op != opOr {
		p.failf("ConditionalOperator must be AND or OR, got %.60q", operator)
	}
	if operator != "" && len(m) < 2 {
		p.failf("ConditionalOperator requires at least two conditions")
	}
	if len(m) == 0 {
		return nil
	}
	for _, name := range slices.Sorted(maps.Keys(m)) {
		term, err := m[name].translate(newReference(path{{name: name}}))
		if !p.checkLegacyEntry(name, err) {
			return nil
		}
		root.args = append(root.args, term)
	}
	return &Condition{root}
}

// legacyAddableTypes lists the operand types of the ADD action in AttributeUpdates. Unlike ADD in
// an update expression, that action can also append to a list.
var legacyAddableTypes = slices.Concat(addableTypes, typeSet{attr.List})

func (u AttributeUpdate) translate() (*node, error) {
	if u.Value.IsMissing() {
		if u.Action != "DELETE" {
			return nil, errors.New("only the action DELETE is allowed without a Value")
		}
		return newOperation(opRemove), nil
	}
	switch value := newConstant(u.Value); u.Action {
	case "", "PUT":
		return newOperation(opSet, value), nil
	case "ADD":
		return newOperation(opAdd, value), legacyAddableTypes.check(opAdd, u.Value.Type)
	case "DELETE":
		return newOperation(opDelete, value), setTypes.check(opDelete, u.Value.Type)
	}
	return nil, fmt.Errorf("the action must be PUT, ADD or DELETE, got %.60q", u.Action)
}
