package expr

import (
	"maps"
	"slices"
	"strings"

	"github.com/starling-db/starling/node/dynamodb/attr"
)

// This file parses PartiQL's conditions and operands. Precedence is the same as in grammar.go.

// asCondition lets a Boolean value or attribute stand for its comparison with TRUE.
func (p *statementParser) asCondition(n *node) *node {
	if n.path != nil || n.value.Type == attr.Bool {
		return p.text.buildOperation(Equal, n, newConstant(attr.Value{Type: attr.Bool, Bool: true}))
	}
	if !n.isCondition() {
		p.text.recordError(errNotCondition)
	}
	return n
}

func (p *statementParser) parseDisjunction() *node { return p.parseSeries(opOr, p.parseConjunction) }
func (p *statementParser) parseConjunction() *node { return p.parseSeries(opAnd, p.parseNegation) }

func (p *statementParser) parseSeries(op Operator, parseTerm func() *node) *node {
	n := parseTerm()
	for p.text.accept(string(op)) {
		n = p.text.buildOperation(op, p.asCondition(n), p.asCondition(parseTerm()))
	}
	return n
}

func (p *statementParser) parseNegation() *node {
	isNegated := false
	for p.text.accept("NOT") {
		isNegated = !isNegated
	}
	return p.negateIf(isNegated, p.parsePredicate())
}

func (p *statementParser) negateIf(isNegated bool, n *node) *node {
	if !isNegated {
		return n
	}
	return p.text.buildOperation(opNot, p.asCondition(n))
}

func (p *statementParser) parsePredicate() *node {
	left := p.parseSum()
	switch {
	case p.text.accept("!="):
		return p.buildComparison(opNotEqual, left, p.parseSum())
	case p.atKeyword("=", "<>", "<", "<=", ">", ">="):
		return p.buildComparison(Operator(p.text.nextToken()), left, p.parseSum())
	case p.text.accept("IS"):
		return p.negateIf(p.text.accept("NOT"), p.parseTypeTest(left))
	case p.atKeyword("NOT", "BETWEEN", "IN", "LIKE"):
		return p.negateIf(p.text.accept("NOT"), p.parseMembership(left))
	}
	return left
}

// buildComparison also lets a condition be compared with TRUE or FALSE. The result is then the condition or its
// negation, so that begins_with(sk, 'a') = TRUE still selects a range of keys.
func (p *statementParser) buildComparison(op Operator, left, right *node) *node {
	if right.isCondition() {
		left, right = right, left // valid only for the symmetric operators below; any other is refused either way
	}
	if left.isCondition() && right.value.Type == attr.Bool && (op == Equal || op == opNotEqual) {
		return p.negateIf(right.value.Bool != (op == Equal), left)
	}
	return p.text.buildOperation(op, left, right)
}

// typesByName has the type names that can follow IS: those of PartiQL, and those of DynamoDB's manual.
var typesByName = map[string]typeSet{
	"NULL": {attr.Null}, "BOOL": {attr.Bool}, "BOOLEAN": {attr.Bool}, "STRING": {attr.String},
	"NUMBER": numberType, "NUMERIC": numberType, "DECIMAL": numberType, "BINARY": {attr.Binary}, "BLOB": {attr.Binary},
	"LIST": {attr.List}, "MAP": {attr.Map}, "TUPLE": {attr.Map}, "STRUCT": {attr.Map}, "BAG": setTypes,
}

var typeTestNames = append([]string{"MISSING"}, slices.Sorted(maps.Keys(typesByName))...)

func (p *statementParser) parseTypeTest(left *node) *node {
	types := typesByName[p.expectOneOf(typeTestNames...)]
	switch {
	case types != nil:
		return p.buildTypeTest(left, types)
	case !left.value.IsMissing(): // generated statements test their parameters
		return newOperation(opNotExists, left)
	}
	return p.text.buildOperation(opNotExists, left)
}

func (p *statementParser) buildTypeTest(operand *node, types typeSet) *node {
	test := p.text.buildOperation(opHasType, operand, newConstant(attr.Value{Type: attr.String, Text: string(types[0])}))
	if len(types) == 1 {
		return test
	}
	return newOperation(opOr, test, p.buildTypeTest(operand, types[1:]))
}

func (p *statementParser) parseMembership(left *node) *node {
	if p.refuseUnsupported(); p.expectOneOf("BETWEEN", "IN") == "BETWEEN" {
		lower := p.parseSum()
		p.text.expect("AND")
		return p.text.buildOperation(Between, left, lower, p.parseSum())
	}
	opening, closing := "(", ")"
	if p.text.token == "[" {
		opening, closing = "[", "]"
	}
	candidates := p.parseOperands(opening, closing)
	if len(candidates) > maxInOperands {
		p.text.failf("IN has %d operands, the limit is %d", len(candidates), maxInOperands)
	}
	if len(candidates) == 1 {
		return p.text.buildOperation(Equal, left, candidates[0])
	}
	return p.text.buildOperation(opIn, append([]*node{left}, candidates...)...)
}

func (p *statementParser) parseSum() *node {
	n := p.parseOperand()
	for p.text.err == nil && p.atKeyword("+", "-") {
		if !p.text.inUpdate {
			p.refuse("arithmetic outside SET")
		}
		n = p.text.buildOperation(Operator(p.text.nextToken()), n, p.parseOperand())
	}
	return n
}

func (p *statementParser) parseOperand() *node {
	switch {
	case p.text.err != nil:
		return &node{}
	case p.text.token == "(":
		p.openBracket("(")
		defer p.closeBracket(")")
		if p.text.inUpdate {
			return p.parseSum()
		}
		return p.parseDisjunction()
	case !p.atName():
		return newConstant(p.parseValue())
	case p.text.atCall():
		function := Operator(strings.ToLower(p.text.nextToken()))
		p.text.checkFunction(function)
		return p.text.buildOperation(function, p.parseOperands("(", ")")...)
	}
	return newReference(p.parsePath())
}

func (p *statementParser) parseOperands(opening, closing string) (operands []*node) {
	p.parseElements(opening, closing, func() { operands = append(operands, p.parseSum()) })
	return operands
}

// parseElements parses a list in brackets, which may be empty.
func (p *statementParser) parseElements(opening, closing string, parseElement func()) {
	p.openBracket(opening)
	for more := p.text.err == nil && p.text.token != closing; more; more = p.text.accept(",") {
		parseElement()
	}
	p.closeBracket(closing)
}

func (p *statementParser) openBracket(bracket string) {
	p.text.expect(bracket)
	if p.text.parenDepth++; p.text.parenDepth > maxStatementNesting {
		p.text.failf("brackets are nested more than %d levels deep", maxStatementNesting)
	}
}

func (p *statementParser) closeBracket(bracket string) {
	p.text.expect(bracket)
	p.text.parenDepth--
}

func (p *statementParser) parsePath() path {
	steps := path{{name: p.parseName()}}
	for len(steps) <= attr.MaxDepth {
		switch {
		case p.text.accept("."):
			steps = append(steps, pathStep{name: p.parseName()})
		case p.text.accept("["):
			if isQuoted(p.text.token, '\'') {
				steps = append(steps, pathStep{name: p.parseMapKey()})
			} else {
				steps = append(steps, pathStep{index: p.text.parseListIndex()})
			}
			p.text.expect("]")
		default:
			return steps
		}
	}
	p.text.failf("a document path has more than %d levels", attr.MaxDepth)
	return steps
}

// atName reports whether the next token is a name. Only the keywords that could be mistaken for one
// are reserved.
func (p *statementParser) atName() bool {
	if p.text.atIdentifier() {
		return !p.atKeyword("SELECT", "DISTINCT", "FROM", "WHERE", "SET", "AND", "OR", "NOT", "TRUE", "FALSE", "NULL", "MISSING")
	}
	return isQuoted(p.text.token, '"') || strings.HasPrefix(p.text.token, "_")
}

func (p *statementParser) parseName() string {
	if !p.atName() {
		p.text.syntaxError("a name, in double quotes if it is a keyword or has special characters")
	}
	name := p.text.nextToken()
	if isQuoted(name, '"') {
		name = unquote(name)
	}
	p.text.recordError(attr.ValidateName(name))
	return name
}
