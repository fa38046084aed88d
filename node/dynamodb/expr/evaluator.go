package expr

import (
	"slices"

	"github.com/starling-db/starling/node/dynamodb/attr"
)

var errUpdateTooLarge = attr.UpdateTooLarge.Errorf("the limit is 400 KB")

// evaluator applies an update in one pass over the attribute paths that it changes (see
// [pathTree]). It copies each list and map on the updated paths once, and shares all other values
// with the old item.
type evaluator struct {
	oldItem attr.Item
	// remainingBytes is the item size limit minus the size of the values written so far. An update
	// never writes to overlapping paths, so all those values end up in the item. If remainingBytes
	// becomes negative, the item is certain to be too large, and the update fails early.
	remainingBytes int
}

// update applies the actions in subtree t to current, the existing value at t's path. It returns
// the new value, or the zero Value if current must be removed.
func (e *evaluator) update(t *pathTree, current attr.Value) (v attr.Value, err error) {
	switch {
	case t.isLeaf():
		v, err = e.applyAction(t.action, current)
		if e.remainingBytes -= v.Size(); e.remainingBytes < 0 {
			err = errUpdateTooLarge
		}
	case current.Type != t.containerType:
		err = attr.InvalidPath.Errorf("a parent of %s is missing or not of type %s", t.path, t.containerType)
	case t.containerType == attr.Map:
		entries := current.AsItem()
		err = e.updateMap(t, entries)
		v = entries.AsValue()
	default:
		var elements []attr.Value
		elements, err = e.updateList(t, current)
		v = attr.ListOf(elements)
	}
	return v, err
}

// updateMap applies the actions in t to entries, in place.
func (e *evaluator) updateMap(t *pathTree, entries attr.Item) error {
	for _, child := range t.children {
		name := child.step.name
		switch v, err := e.update(child, entries[name]); {
		case err != nil:
			return err
		case v.IsMissing():
			delete(entries, name)
		default:
			entries[name] = v
		}
	}
	return nil
}

// updateList applies the actions in t to a copy of a list. Values assigned to indexes past the end
// are appended, in index order. Removed elements leave gaps that are closed only at the end, so
// that every index refers to the old list.
func (e *evaluator) updateList(t *pathTree, current attr.Value) ([]attr.Value, error) {
	updated := append(make([]attr.Value, 0, len(current.List())+len(t.children)), current.List()...)
	for _, child := range t.children {
		switch v, err := e.update(child, child.step.lookup(current)); {
		case err != nil:
			return nil, err
		case child.step.index < len(current.List()):
			updated[child.step.index] = v
		default:
			updated = append(updated, v)
		}
	}
	return slices.DeleteFunc(updated, attr.Value.IsMissing), nil
}

// applyAction returns the result of a SET, REMOVE, ADD or DELETE action on the value current.
func (e *evaluator) applyAction(action *node, current attr.Value) (attr.Value, error) {
	switch action.op {
	case opSet:
		return e.evaluate(action.args[0], opSet)
	case opRemove:
		return attr.Value{}, nil
	}
	switch operand := action.args[0].value; {
	case !current.IsMissing() && current.Type != operand.Type:
		// The API reference has two phrases that fit, so the message contains both.
		return attr.Value{}, attr.OperandType.Errorf("%s: the operand type for %s is %s, but the attribute is %s",
			attr.UpdateType, action.op, operand.Type, current.Type)
	case action.op == opDelete:
		return attr.Difference(current, operand), nil
	case current.IsMissing():
		return operand, nil
	case operand.Type == attr.Number:
		return attr.Add(current, operand)
	case operand.Type == attr.List: // only the legacy AttributeUpdates parameter can ADD to a list
		return e.concatenate([]*node{newConstant(current), action.args[0]})
	default:
		return attr.Union(current, operand), nil
	}
}

// evaluate computes the value of n, an operand of the operator parent. It fails if n refers to a
// missing attribute, or if parent does not accept the value's type.
func (e *evaluator) evaluate(n *node, parent Operator) (v attr.Value, err error) {
	switch n = e.resolveIfNotExists(n); n.op {
	case opPlus, opMinus:
		v, err = e.evaluateArithmetic(n)
	case opListAppend:
		v, err = e.concatenate(e.flattenAppends(nil, n))
	default:
		if v = n.evaluateOperand(e.oldItem); v.IsMissing() {
			err = attr.MissingOperand.Errorf("%s", n.path)
		}
	}
	if err != nil {
		return attr.Value{}, err
	}
	return v, attr.OperandType.Wrap(signatures[parent].operandTypes.check(parent, v.Type))
}

// resolveIfNotExists reduces if_not_exists(path, fallback) to path if that attribute exists in the
// old item, and to fallback otherwise. It returns other nodes unchanged.
func (e *evaluator) resolveIfNotExists(n *node) *node {
	for n.op == opIfNotExists {
		if !n.args[0].evaluateOperand(e.oldItem).IsMissing() {
			return n.args[0]
		}
		n = n.args[1]
	}
	return n
}

func (e *evaluator) evaluateArithmetic(n *node) (attr.Value, error) {
	left, err := e.evaluate(n.args[0], n.op)
	if err != nil {
		return attr.Value{}, err
	}
	right, err := e.evaluate(n.args[1], n.op)
	if err != nil {
		return attr.Value{}, err
	}
	if n.op == opMinus {
		return attr.Subtract(left, right)
	}
	return attr.Add(left, right)
}

// flattenAppends collects the operands of nested list_append calls, so that the evaluator builds
// no intermediate lists.
func (e *evaluator) flattenAppends(operands []*node, n *node) []*node {
	if n = e.resolveIfNotExists(n); n.op != opListAppend {
		return append(operands, n)
	}
	return e.flattenAppends(e.flattenAppends(operands, n.args[0]), n.args[1])
}

// concatenate joins lists. It checks the size of the result before allocating it.
func (e *evaluator) concatenate(operands []*node) (attr.Value, error) {
	lists := make([][]attr.Value, len(operands))
	size := attr.ContainerOverheadBytes
	for i, operand := range operands {
		v, err := e.evaluate(operand, opListAppend)
		if err != nil {
			return attr.Value{}, err
		}
		if size += v.Size() - attr.ContainerOverheadBytes; size > e.remainingBytes {
			return attr.Value{}, errUpdateTooLarge
		}
		lists[i] = v.List()
	}
	return attr.ListOf(slices.Concat(lists...)), nil
}
