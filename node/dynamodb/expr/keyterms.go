package expr

import (
	"errors"
	"fmt"
	"slices"

	"github.com/starling-db/starling/node/dynamodb/attr"
)

// KeyTerm is one comparison in the key condition of a Query, such as "price < :max". Its left
// operand is the top-level attribute Name, and its other operands are constants.
type KeyTerm struct {
	Name   string
	Op     Operator
	Values []attr.Value // the inclusive bounds of Between, or the only value of other operators
}

// mirroredComparators maps each comparator to its equivalent for swapped operands. For example, a <
// b is equivalent to b > a.
var mirroredComparators = map[Operator]Operator{
	Equal: Equal, Less: Greater, LessOrEqual: GreaterOrEqual, Greater: Less, GreaterOrEqual: LessOrEqual,
}

var (
	errKeyOperator = errors.New(
		"a key condition supports only the operators =, <, <=, >, >=, BETWEEN, begins_with and AND")
	errKeyOperands = errors.New("a key condition must compare a top-level attribute with values")
)

// KeyTerms interprets c as a key condition: a conjunction with at most one term per attribute. A
// nil Condition has no terms. The caller must check names and value types against the key schema.
func (c *Condition) KeyTerms() ([]KeyTerm, error) {
	if c == nil {
		return nil, nil
	}
	var terms []KeyTerm
	for _, n := range c.root.appendConjuncts(nil) {
		term, err := n.keyTerm()
		if err != nil {
			return nil, err
		}
		if slices.ContainsFunc(terms, func(other KeyTerm) bool { return other.Name == term.Name }) {
			return nil, fmt.Errorf("a key condition must have only one term for %.60q", term.Name)
		}
		terms = append(terms, term)
	}
	return terms, nil
}

// appendConjuncts flattens nested ANDs.
func (n *node) appendConjuncts(conjuncts []*node) []*node {
	if n.op != opAnd {
		return append(conjuncts, n)
	}
	for _, arg := range n.args {
		conjuncts = arg.appendConjuncts(conjuncts)
	}
	return conjuncts
}

func (n *node) keyTerm() (KeyTerm, error) {
	op, args := n.op, n.args
	mirror, isComparator := mirroredComparators[op]
	if !isComparator && op != Between && op != BeginsWith {
		return KeyTerm{}, errKeyOperator
	}
	if isComparator && args[0].path == nil {
		op, args = mirror, []*node{args[1], args[0]}
	}
	if len(args[0].path) != 1 {
		return KeyTerm{}, errKeyOperands
	}
	term := KeyTerm{Name: args[0].path[0].name, Op: op}
	for _, arg := range args[1:] {
		if arg.value.IsMissing() {
			return KeyTerm{}, errKeyOperands
		}
		term.Values = append(term.Values, arg.value)
	}
	return term, nil
}
