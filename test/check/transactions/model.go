package transactions

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// The first numAccounts items of a group are bank accounts, whose balances may be negative and
// always add up to zero. The remaining items, called flags, get a unique value with every write.
const (
	numAccounts = 4
	numFlags    = 2
	numItems    = numAccounts + numFlags
)

// groupValues holds the value of each item in a group. An absent item has the empty string.
type groupValues [numItems]string

// balance returns the number in an account, or 0 if the account is absent.
func balance(value string) int64 {
	n, _ := strconv.ParseInt(value, 10, 64) // the model rejects any value that was not written
	return n
}

func (v groupValues) totalBalance() (sum int64) {
	for _, value := range v[:numAccounts] {
		sum += balance(value)
	}
	return sum
}

type condition string

const (
	ifEqual   condition = "if-equal"
	ifPresent condition = "if-present"
	ifAtLeast condition = "if-at-least"
)

type effect string

const (
	set effect = "set" // the empty value deletes the item
	add effect = "add"
)

// action is an optional condition on one item, and an optional write to it.
type action struct {
	item      int
	condition condition
	operand   string
	effect    effect
	value     string
}

func (a action) conditionHolds(v groupValues) bool {
	switch a.condition {
	case ifEqual:
		return v[a.item] == a.operand
	case ifPresent:
		return v[a.item] != ""
	case ifAtLeast:
		return balance(v[a.item]) >= balance(a.operand)
	}
	return true
}

type outcome string

const (
	outcomeRead      outcome = "read"       // a read; each result is recorded as an ifEqual condition
	committed        outcome = "committed"  // this operation took effect
	alreadyCommitted outcome = "repeated"   // the token or request ID had already committed
	rejected         outcome = "rejected"   // the condition of failedAction was false
	tokenMismatch    outcome = "mismatched" // the token had committed with another fingerprint
	failed           outcome = "failed"     // an error that guarantees that nothing was written
	unknown          outcome = "unknown"
)

// operation is a transaction, snapshot or single-item call, with all its retries.
type operation struct {
	// start and end are ticks of a logical clock, because distinct events can have the same
	// simulated time.
	start, end int64
	actions    []action
	// token numbers the idempotency token, and fingerprint identifies the request that uses it.
	// Both are nonzero if the operation has a token.
	token       int
	fingerprint byte
	// resent reports that the request may have been sent more than once.
	resent       bool
	outcome      outcome
	failedAction int
	// duplicateOutcome is the outcome of a copy of the request that was sent after the answer, if any.
	duplicateOutcome outcome
}

func (op *operation) String() string {
	text := fmt.Sprintf("ticks %d-%d: %s %v", op.start, op.end, op.outcome, op.actions)
	if op.outcome == rejected {
		text += fmt.Sprintf(" at action %d", op.failedAction)
	}
	if op.token != 0 {
		text += fmt.Sprintf(" with token %d and fingerprint %d", op.token, op.fingerprint)
	}
	return text
}

// modelState is the sequential specification of a group. It is comparable, as Porcupine requires.
type modelState struct {
	values groupValues
	// fingerprintByToken is indexed by idempotency token. Each byte is the fingerprint of the request that
	// committed with that token, or 0.
	fingerprintByToken string
	// historyEnded is set at the end of the history. Only operations with an unknown outcome may follow.
	historyEnded bool
}

func (s modelState) fingerprint(token int) byte {
	if token >= len(s.fingerprintByToken) {
		return 0
	}
	return s.fingerprintByToken[token]
}

// step reports whether op can be the next operation, and returns the state after it.
//
// An unknown operation must either take effect or follow the end of the history. If it could also
// fail at any point, the search would visit every subset of the unknown operations.
func (s modelState) step(op *operation) (bool, modelState) {
	used := s.fingerprint(op.token)
	switch {
	case s.historyEnded:
		return op.outcome == unknown, s
	case op.outcome == rejected: // the attempt holds the token's record while it checks conditions
		return used == 0 && op.failedAction < len(op.actions) &&
			!op.actions[op.failedAction].conditionHolds(s.values), s
	case op.outcome == tokenMismatch:
		return used != 0 && used != op.fingerprint, s
	case used != 0:
		return op.outcome == alreadyCommitted && used == op.fingerprint, s
	case op.outcome == alreadyCommitted && !op.resent,
		slices.ContainsFunc(op.actions, func(a action) bool { return !a.conditionHolds(s.values) }):
		return false, s
	}
	return true, s.apply(op)
}

func (s modelState) apply(op *operation) modelState {
	for _, a := range op.actions {
		switch a.effect {
		case set:
			s.values[a.item] = a.value
		case add:
			s.values[a.item] = fmt.Sprint(balance(s.values[a.item]) + balance(a.value))
		}
	}
	if op.token != 0 {
		tokens := []byte(s.fingerprintByToken + strings.Repeat("\x00", max(0, op.token+1-len(s.fingerprintByToken))))
		tokens[op.token] = op.fingerprint
		s.fingerprintByToken = string(tokens)
	}
	return s
}
