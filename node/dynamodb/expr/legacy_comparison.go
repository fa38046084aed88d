package expr

import (
	"errors"
	"fmt"
	"slices"

	"github.com/starling-db/starling/node/dynamodb/attr"
)

// Comparison is an entry of the KeyConditions, QueryFilter or ScanFilter parameter.
type Comparison struct {
	ComparisonOperator string
	AttributeValueList []attr.Value
}

// Expected is an entry of the Expected parameter. It uses either Value and Exists, or
// ComparisonOperator with its operands.
type Expected struct {
	Value              attr.Value
	Exists             *bool // true by default
	ComparisonOperator string
	AttributeValueList []attr.Value
}

// comparisonOperators describes the values of ComparisonOperator.
var comparisonOperators = map[string]struct {
	op    Operator
	count int     // the length of AttributeValueList; for IN, its minimum
	types typeSet // the allowed types in AttributeValueList
}{
	"EQ":           {Equal, 1, nil},
	"NE":           {opNotEqual, 1, nil},
	"LT":           {Less, 1, orderedTypes},
	"LE":           {LessOrEqual, 1, orderedTypes},
	"GT":           {Greater, 1, orderedTypes},
	"GE":           {GreaterOrEqual, 1, orderedTypes},
	"NULL":         {opNotExists, 0, nil},
	"NOT_NULL":     {opExists, 0, nil},
	"CONTAINS":     {opContains, 1, scalarTypes},
	"NOT_CONTAINS": {opContains, 1, scalarTypes},
	"BEGINS_WITH":  {BeginsWith, 1, textTypes},
	"IN":           {opIn, 1, orderedTypes},
	"BETWEEN":      {Between, 2, orderedTypes},
}

func (e Expected) translate(attribute *node) (*node, error) {
	c := Comparison{e.ComparisonOperator, e.AttributeValueList}
	hasValue, hasList := !e.Value.IsMissing(), len(e.AttributeValueList) > 0
	if hasValue {
		c.AttributeValueList = []attr.Value{e.Value}
	}
	switch mustExist := e.Exists == nil || *e.Exists; {
	case hasValue && hasList:
		return nil, errors.New("cannot combine Value with AttributeValueList")
	case e.ComparisonOperator != "":
		if e.Exists != nil {
			return nil, errors.New("cannot combine Exists with ComparisonOperator")
		}
	case hasList:
		return nil, errors.New("AttributeValueList requires a ComparisonOperator")
	case mustExist && !hasValue:
		return nil, errors.New("a Value is required unless Exists is false")
	case mustExist:
		c.ComparisonOperator = "EQ"
	case hasValue:
		return nil, errors.New("a Value is not allowed if Exists is false")
	default:
		c.ComparisonOperator = "NULL"
	}
	return c.translate(attribute)
}

func (c Comparison) translate(attribute *node) (*node, error) {
	if err := c.validate(); err != nil {
		return nil, err
	}
	n := newOperation(comparisonOperators[c.ComparisonOperator].op, attribute)
	if n.op == opIn {
		// Rewrite IN as contains(set, attribute), which uses binary search. A linear search could
		// be slow, because AttributeValueList has no length limit.
		return newOperation(opContains, newConstant(attr.SetOf(c.AttributeValueList)), attribute), nil
	}
	for _, v := range c.AttributeValueList {
		n.args = append(n.args, newConstant(v))
	}
	if c.ComparisonOperator == "NOT_CONTAINS" {
		// Unlike NOT contains(...), this operator is false for a missing attribute.
		n = newOperation(opAnd, newOperation(opExists, attribute), newOperation(opNot, n))
	}
	return n, n.validate()
}

func (c Comparison) validate() error {
	name, values := Operator(c.ComparisonOperator), c.AttributeValueList
	spec, ok := comparisonOperators[c.ComparisonOperator]
	if !ok {
		return fmt.Errorf("unknown ComparisonOperator %.60q", name)
	}
	if len(values) < spec.count || len(values) > spec.count && spec.op != opIn {
		return operandCountError(name, len(values), spec.count)
	}
	if slices.ContainsFunc(values, attr.Value.IsMissing) {
		return errors.New("AttributeValueList must not contain null")
	}
	for _, v := range values {
		if v.Type != values[0].Type {
			return errors.New("all values in AttributeValueList must have the same type")
		}
		if err := spec.types.check(name, v.Type); err != nil {
			return err
		}
	}
	return nil
}
