package expr

import (
	"math"
	"strconv"
	"strings"

	"github.com/starling-db/starling/node/dynamodb/attr"
)

// This file is a recursive-descent parser for the following grammar:
//
//	disjunction = conjunction { "OR" conjunction }
//	conjunction = negation { "AND" negation }
//	negation    = { "NOT" } comparison
//	comparison  = primary [ comparator primary | "BETWEEN" primary "AND" primary | "IN" arguments ]
//	sum         = primary [ ( "+" | "-" ) primary ]
//	primary     = "(" ( disjunction | sum ) ")" | :value | function arguments | path
//	arguments   = "(" primary { "," primary } ")"
//	path        = name { "." name | "[" index "]" }
//
// A parenthesis can open either a condition or an operand. To avoid backtracking, the grammar does
// not distinguish them; node.validate does.

// maxNesting limits the depth of parentheses, and thus the parser's recursion. No valid expression
// exceeds it, because each operator accounts for at most two levels of parentheses.
const maxNesting = 2*maxOperators + 1

// operation builds and validates the syntax tree node that applies op to args. It records an error
// if the expression exceeds maxOperators.
func (r *reader) operation(op Operator, args ...*node) *node {
	if r.operators++; r.operators > maxOperators {
		r.failf("the expression has more than %d operators and functions", maxOperators)
	}
	n := newOperation(op, args...)
	if r.err == nil {
		r.check(n.validate())
	}
	return n
}

func (r *reader) disjunction() *node {
	n := r.conjunction()
	for r.accept("OR") {
		n = r.operation(opOr, n, r.conjunction())
	}
	return n
}

func (r *reader) conjunction() *node {
	n := r.negation()
	for r.accept("AND") {
		n = r.operation(opAnd, n, r.negation())
	}
	return n
}

func (r *reader) negation() *node {
	count := 0
	for r.accept("NOT") {
		count++
	}
	n := r.comparison()
	for range count {
		n = r.operation(opNot, n)
	}
	return n
}

func (r *reader) comparison() *node {
	left := r.primary()
	switch {
	case r.accept("BETWEEN"):
		lower := r.primary()
		r.expect("AND")
		return r.operation(Between, left, lower, r.primary())
	case r.accept("IN"):
		candidates := r.arguments()
		if len(candidates) > maxInOperands {
			r.failf("IN has %d operands, the limit is %d", len(candidates), maxInOperands)
		}
		return r.operation(opIn, append([]*node{left}, candidates...)...)
	}
	return r.infix(left, Equal, opNotEqual, Less, LessOrEqual, Greater, GreaterOrEqual)
}

func (r *reader) sum() *node { return r.infix(r.primary(), opPlus, opMinus) }

// parseInfix parses one of the operators and its right operand. It returns left if none follows.
func (r *reader) infix(left *node, operators ...Operator) *node {
	for _, op := range operators {
		if r.accept(string(op)) {
			return r.operation(op, left, r.primary())
		}
	}
	return left
}

func (r *reader) primary() *node {
	switch {
	case r.err != nil:
		return &node{}
	case r.token == "(":
		return r.group()
	case strings.HasPrefix(r.token, ":"):
		return r.constant()
	case r.atCall():
		return r.call()
	}
	return newReference(r.path())
}

func (r *reader) openParenthesis() {
	r.expect("(")
	if r.nesting++; r.nesting > maxNesting {
		r.failf("parentheses are nested too deeply")
	}
}

func (r *reader) closeParenthesis() {
	r.expect(")")
	r.nesting--
}

func (r *reader) group() (n *node) {
	r.openParenthesis()
	if r.inUpdate {
		n = r.sum()
	} else {
		n = r.disjunction()
	}
	r.closeParenthesis()
	if n.parenthesized {
		r.failf("the expression has redundant parentheses")
	}
	n.parenthesized = true
	return n
}

func (r *reader) call() *node {
	function := Operator(r.next())
	if forUpdates, ok := functions[function]; !ok {
		r.failf("unknown function %.60q", function)
	} else if forUpdates != r.inUpdate {
		r.failf("function %s is not allowed in this kind of expression", function)
	}
	return r.operation(function, r.arguments()...)
}

func (r *reader) arguments() []*node {
	r.openParenthesis()
	args := []*node{r.primary()}
	for r.accept(",") {
		args = append(args, r.primary())
	}
	r.closeParenthesis()
	return args
}

func (r *reader) constant() *node {
	if !strings.HasPrefix(r.token, ":") {
		r.syntaxError("a value placeholder")
	}
	return newConstant(substitute(r, valuesParam, r.values))
}

// substitute consumes a placeholder such as #name or :value, marks it as used and returns its
// definition.
func substitute[V any](r *reader, param string, substitutions map[string]V) V {
	placeholder := r.next()
	definition, ok := substitutions[placeholder]
	if ok {
		r.used[placeholder] = true
	} else {
		r.failf("%.60q is not defined in %s", placeholder, param)
	}
	return definition
}

func (r *reader) path() path {
	steps := path{{name: r.name()}}
	for len(steps) <= attr.MaxDepth {
		switch {
		case r.accept("."):
			steps = append(steps, step{name: r.name()})
		case r.accept("["):
			steps = append(steps, step{index: r.index()})
			r.expect("]")
		default:
			return steps
		}
	}
	r.failf("a document path has more than %d levels", attr.MaxDepth)
	return steps
}

func (r *reader) name() string {
	switch {
	case strings.HasPrefix(r.token, "#"):
		return substitute(r, namesParam, r.names)
	case !r.atIdentifier():
		r.syntaxError("an attribute name or a placeholder")
	case isReserved(r.token):
		r.failf("attribute name %q is a reserved keyword; define a placeholder for it in %s",
			r.token, namesParam)
	}
	return r.next()
}

func (r *reader) index() int {
	index, err := strconv.ParseInt(r.token, 10, 32)
	if err != nil || len(r.token) > 1 && r.token[0] == '0' {
		r.syntaxError("a list index from 0 to " + strconv.Itoa(math.MaxInt32))
	}
	r.next()
	return int(index)
}
