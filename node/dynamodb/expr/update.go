package expr

import (
	"errors"
	"maps"
	"slices"

	"github.com/starling-db/starling/node/dynamodb/attr"
)

// Update is a set of actions on disjoint parts of an item. A nil Update changes nothing.
type Update struct {
	paths pathTree
	// onlyRemoves is set if the update has actions, and all of them are REMOVE or DELETE.
	onlyRemoves bool
}

// Update parses an UpdateExpression.
func (p *Parser) Update(text *string) *Update {
	if text == nil {
		return nil
	}
	r := p.newTextParser("UpdateExpression", *text)
	r.inUpdate = true
	update := &Update{}
	var seen []Operator
	for r.err == nil && r.token != "" {
		clause := r.clauseKeyword()
		if slices.Contains(seen, clause) {
			r.failf("the %s clause can appear only once", clause)
		}
		seen = append(seen, clause)
		for more := true; more; more = r.accept(",") {
			target := r.parsePath()
			r.recordError(update.paths.insert(target, r.parseAction(clause)))
		}
	}
	update.onlyRemoves = !slices.Contains(seen, opSet) && !slices.Contains(seen, opAdd)
	return nilIfFailed(p, update)
}

func (r *textParser) clauseKeyword() Operator {
	for _, clause := range []Operator{opSet, opRemove, opAdd, opDelete} {
		if r.accept(string(clause)) {
			return clause
		}
	}
	r.syntaxError("SET, REMOVE, ADD or DELETE")
	return ""
}

// parseAction parses the part of an update action that follows the attribute path, such as "= :v"
// in "SET a = :v".
func (r *textParser) parseAction(clause Operator) *node {
	switch clause {
	case opSet:
		r.expect("=")
		return newOperation(opSet, r.parseSum())
	case opRemove:
		return newOperation(opRemove)
	}
	action := newOperation(clause, r.parseValuePlaceholder())
	r.recordError(action.validate())
	return action
}

// Attributes returns the sorted names of the top-level attributes that the update writes.
func (u *Update) Attributes() []string {
	if u == nil {
		return nil
	}
	return u.paths.childNames()
}

// CreatesItem reports whether the update creates the item if it does not exist. An update that only
// removes attributes or set elements does not, but an update without actions does.
func (u *Update) CreatesItem() bool { return u == nil || !u.onlyRemoves }

// Apply returns the updated item, which passes [attr.Item.Validate] and shares values with old.
// All operands and list indexes refer to old, which is not modified.
func (u *Update) Apply(old attr.Item) (attr.Item, error) {
	if u == nil {
		return old, nil
	}
	e := evaluator{oldItem: old, remainingBytes: attr.MaxItemBytes}
	updated := make(attr.Item, len(old))
	maps.Copy(updated, old)
	if err := e.updateMap(&u.paths, updated); err != nil {
		return nil, err
	}
	err := updated.Validate()
	if errors.Is(err, attr.ErrTooLarge) {
		return nil, errUpdateTooLarge
	}
	if err != nil {
		return nil, err
	}
	return updated, nil
}

// ProjectOldValues implements ReturnValues=UPDATED_OLD. It returns the values of old at the updated
// paths, or nil if there are none.
func (u *Update) ProjectOldValues(old attr.Item) attr.Item { return u.project(old) }

// ProjectNewValues implements ReturnValues=UPDATED_NEW. It returns the values of the updated item at the
// updated paths, or nil if there are none. Like DynamoDB, it does not adjust list indexes for
// removed or appended elements, so the result does not depend on the old item.
func (u *Update) ProjectNewValues(_, updated attr.Item) attr.Item { return u.project(updated) }

func (u *Update) project(item attr.Item) attr.Item {
	if u == nil {
		return nil
	}
	return u.paths.projectMap(item)
}
