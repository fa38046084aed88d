// Package testhook lets tests outside package node reach a node's components, which must not become part
// of its public API.
package testhook

import (
	"fmt"
	"reflect"
)

// NodeComponents returns the components of a *node.Node, each of a different type. Package node sets it
// during initialization. It is untyped because this package lies below all the components.
var NodeComponents func(node any) []any

// Component returns the component of a *node.Node that has type T. It panics if there is none.
func Component[T any](node any) *T {
	for _, c := range NodeComponents(node) {
		if found, ok := c.(*T); ok {
			return found
		}
	}
	panic(fmt.Sprintf("a node has no component of type %v; list it in node/testhook.go", reflect.TypeFor[T]()))
}
