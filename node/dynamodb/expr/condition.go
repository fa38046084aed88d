package expr

import (
	"slices"
	"strings"
	"unicode/utf16"

	"github.com/starling-db/starling/node/dynamodb/attr"
)

// Condition is a predicate on items. A nil Condition matches every item.
type Condition struct{ root *node }

// Condition parses the request parameter named param: ConditionExpression, FilterExpression or
// KeyConditionExpression.
func (p *Parser) Condition(param string, text *string) *Condition {
	if text == nil {
		return nil
	}
	r := p.newTextParser(param, *text)
	root := r.parseDisjunction()
	r.expectEnd()
	if !root.isCondition() {
		r.recordError(errNotCondition)
	}
	return nilIfFailed(p, &Condition{root})
}

// Matches evaluates the condition. A nil item represents an absent item. Comparisons with a
// missing attribute or between different types are false, except for <>, which is true.
func (c *Condition) Matches(item attr.Item) bool { return c == nil || c.root.matches(item) }

// Attributes returns the sorted, distinct names of the top-level attributes that the condition
// reads.
func (c *Condition) Attributes() []string {
	if c == nil {
		return nil
	}
	names := c.root.appendAttributes(nil)
	slices.Sort(names)
	return slices.Compact(names)
}

func (n *node) appendAttributes(names []string) []string {
	if n.path != nil {
		return append(names, n.path[0].name)
	}
	for _, arg := range n.args {
		names = arg.appendAttributes(names)
	}
	return names
}

func (n *node) matches(item attr.Item) bool {
	switch n.op {
	case opAnd:
		return !slices.ContainsFunc(n.args, func(arg *node) bool { return !arg.matches(item) })
	case opOr:
		return slices.ContainsFunc(n.args, func(arg *node) bool { return arg.matches(item) })
	case opNot:
		return !n.args[0].matches(item)
	}
	first := n.args[0].evaluateOperand(item)
	switch n.op {
	case opExists:
		return !first.IsMissing()
	case opNotExists:
		return first.IsMissing()
	case Between:
		return compare(GreaterOrEqual, first, n.args[1].evaluateOperand(item)) &&
			compare(LessOrEqual, first, n.args[2].evaluateOperand(item))
	case opIn:
		return slices.ContainsFunc(n.args[1:], func(arg *node) bool {
			return compare(Equal, first, arg.evaluateOperand(item))
		})
	}
	return compare(n.op, first, n.args[1].evaluateOperand(item))
}

// evaluateOperand evaluates an attribute path, a constant or a call of size() against item. It returns the
// zero Value if the attribute does not exist.
func (n *node) evaluateOperand(item attr.Item) attr.Value {
	switch {
	case n.path != nil:
		return n.path.lookup(item)
	case n.op == opSize:
		return sizeOf(n.args[0].evaluateOperand(item))
	}
	return n.value
}

// compare evaluates a comparator or a Boolean function with two operands.
func compare(op Operator, a, b attr.Value) bool {
	if a.IsMissing() || b.IsMissing() {
		return op == opNotEqual
	}
	switch op {
	case Equal:
		return attr.Equal(a, b)
	case opNotEqual:
		return !attr.Equal(a, b)
	case opHasType:
		return b.Type == attr.String && b.Text == string(a.Type)
	case BeginsWith:
		return sameTextType(a, b) && strings.HasPrefix(a.Text, b.Text)
	case opContains:
		return contains(a, b)
	}
	switch order, ok := attr.Compare(a, b); {
	case !ok:
		return false
	case order < 0:
		return op == Less || op == LessOrEqual
	case order > 0:
		return op == Greater || op == GreaterOrEqual
	}
	return op == LessOrEqual || op == GreaterOrEqual
}

func sameTextType(a, b attr.Value) bool {
	return a.Type == b.Type && slices.Contains(textTypes, a.Type)
}

func contains(whole, part attr.Value) bool {
	switch {
	case sameTextType(whole, part):
		return strings.Contains(whole.Text, part.Text)
	case whole.Type == attr.List:
		return slices.ContainsFunc(whole.List(), func(v attr.Value) bool { return attr.Equal(v, part) })
	}
	return whole.HasElement(part)
}

// sizeOf implements the size() function. It returns the zero Value for types without a size.
// DynamoDB measures strings in UTF-16 code units.
func sizeOf(v attr.Value) attr.Value {
	size := 0
	switch v.Type {
	case attr.String:
		for _, r := range v.Text {
			size += utf16.RuneLen(r)
		}
	case attr.Binary:
		size = len(v.Text)
	case attr.List:
		size = len(v.List())
	case attr.Map:
		size = len(v.Map())
	case attr.StringSet, attr.NumberSet, attr.BinarySet:
		size = len(v.Set())
	default:
		return attr.Value{}
	}
	return attr.Int(int64(size))
}
