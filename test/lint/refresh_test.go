package lint

import (
	"fmt"
	"go/ast"
	"slices"
)

// refreshMethods fail if the node reaches no majority. A caller that ignores that reports an existing
// bucket as missing.
var refreshMethods = []string{"RefreshMetadata", "RefreshUnless", "RefreshIfUnknown", "refreshTables"}

// checkRefreshResults reports calls of refreshMethods whose result is not even assigned.
func checkRefreshResults(s source) (problems []string) {
	ast.Inspect(s.file, func(n ast.Node) bool {
		statement, ok := n.(*ast.ExprStmt)
		if !ok {
			return true
		}
		call, ok := statement.X.(*ast.CallExpr)
		if !ok {
			return true
		}
		if method, ok := call.Fun.(*ast.SelectorExpr); ok && slices.Contains(refreshMethods, method.Sel.Name) {
			problems = append(problems, fmt.Sprintf("%s: the result of %s is ignored", s.name, method.Sel.Name))
		}
		return true
	})
	return problems
}
