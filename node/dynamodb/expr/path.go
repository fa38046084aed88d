package expr

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/starling-db/starling/node/dynamodb/attr"
)

// pathStep is one component of an attribute path such as a.b[2]. It selects a map entry by name or,
// if name is empty, a list element by index.
type pathStep struct {
	name  string
	index int
}

// containerType returns the type of value from which s can select: List for an index, Map for a name.
func (s pathStep) containerType() attr.Type {
	if s.name == "" {
		return attr.List
	}
	return attr.Map
}

// lookup returns the selected child of parent, or the zero Value if there is none.
func (s pathStep) lookup(parent attr.Value) attr.Value {
	if s.name != "" {
		return parent.Lookup(s.name)
	}
	if s.index < len(parent.List()) {
		return parent.List()[s.index]
	}
	return attr.Value{}
}

// path is a document path such as a.b[2]. Its first step is the name of a top-level attribute.
type path []pathStep

// lookup returns the value at the path, or the zero Value if there is none.
func (p path) lookup(item attr.Item) attr.Value {
	v := item[p[0].name]
	for _, s := range p[1:] {
		v = s.lookup(v)
	}
	return v
}

// String formats the path for error messages, and truncates long names.
func (p path) String() string {
	var text []byte
	for _, s := range p {
		if s.name == "" {
			text = fmt.Appendf(text, "[%d]", s.index)
		} else {
			text = fmt.Appendf(text, ".%.60s", s.name)
		}
	}
	return strings.TrimPrefix(string(text), ".")
}

// pathTree is a trie of the paths of a projection or an update. Paths end only at leaves.
type pathTree struct {
	step          pathStep    // the map key or list index that leads from the parent to this node
	path          path        // the first path inserted through this node, for error messages
	containerType attr.Type   // Map if the children are map keys, List if they are indexes; "" in a leaf
	children      []*pathTree // sorted by step
	action        *node       // the SET, REMOVE, ADD or DELETE action; set only in the leaves of an update
}

func (t *pathTree) isLeaf() bool { return t.containerType == "" }

// find returns the index in t.children of the child for s, or the index at which to insert it.
func (t *pathTree) find(s pathStep) (position int, found bool) {
	return slices.BinarySearchFunc(t.children, s, func(child *pathTree, s pathStep) int {
		return cmp.Or(strings.Compare(child.step.name, s.name), cmp.Compare(child.step.index, s.index))
	})
}

// insert adds a path. It fails if one path is a prefix of another (an overlap), or if two paths
// use the same value as a list and as a map (a conflict). To avoid quadratic time, callers with an
// unlimited number of paths must insert them in sorted order.
func (t *pathTree) insert(p path, action *node) error {
	for level, s := range p {
		if !t.isLeaf() && t.containerType != s.containerType() {
			return fmt.Errorf("document paths %s and %s conflict", t.path, p)
		}
		t.containerType = s.containerType()
		i, found := t.find(s)
		if !found {
			t.children = slices.Insert(t.children, i, &pathTree{step: s, path: p})
		}
		t = t.children[i]
		if found && (t.isLeaf() || level == len(p)-1) {
			return attr.OverlappingPaths.Errorf("%s and %s", t.path, p)
		}
	}
	t.action = action
	return nil
}

// childNames returns the sorted names of the children.
func (t *pathTree) childNames() []string {
	names := make([]string, len(t.children))
	for i, child := range t.children {
		names[i] = child.step.name
	}
	return names
}
