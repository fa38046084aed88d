package transactions

import (
	"fmt"
	"math"
	"slices"

	"github.com/anishathalye/porcupine"

	"github.com/starling-db/starling/test/history"
)

// maxSearchSteps limits the time and memory of one search. A timeout would never expire in
// simulated time.
const maxSearchSteps = 2_000_000

// checkHistory describes the violations in the history of one group, which is ordered by end.
func checkHistory(ops []*operation, maxSteps int, tally history.Tally) []string {
	return slices.Concat(checkBalances(ops), checkIdempotency(ops), checkSerializable(ops, maxSteps, tally))
}

// checkBalances reports the first snapshot of a whole group whose balances do not add up.
func checkBalances(ops []*operation) []string {
	for _, op := range ops {
		if op.outcome != outcomeRead || len(op.actions) < numItems {
			continue
		}
		var v groupValues
		for _, a := range op.actions {
			v[a.item] = a.operand
		}
		if v.totalBalance() != 0 {
			return []string{fmt.Sprintf("the balances add up to %d, want 0: %v", v.totalBalance(), op)}
		}
	}
	return nil
}

// checkIdempotency checks the responses to reused tokens and request IDs. A duplicate effect that
// no response reveals is left to checkSerializable.
func checkIdempotency(ops []*operation) (problems []string) {
	commits := map[int]*operation{}
	for _, op := range ops {
		if op.duplicateOutcome == committed || op.duplicateOutcome == rejected || op.duplicateOutcome == tokenMismatch {
			problems = append(problems, fmt.Sprintf("the duplicate of a request was %s: %v", op.duplicateOutcome, op))
		}
		if op.token == 0 || op.outcome != committed {
			continue
		}
		if first := commits[op.token]; first != nil {
			problems = append(problems, fmt.Sprintf("a token committed twice: %v; %v", first, op))
		}
		commits[op.token] = op
	}
	return problems
}

// checkSerializable checks strict serializability, which is linearizability of the whole group.
func checkSerializable(ops []*operation, stepsLeft int, tally history.Tally) []string {
	ordered := map[*operation]bool{}
	model := porcupine.Model{
		Init: func() any { return modelState{} },
		Step: func(state, input, _ any) (bool, any) {
			if input == nil {
				return true, modelState{historyEnded: true}
			}
			op := input.(*operation)
			ok, next := state.(modelState).step(op)
			if !ok || stepsLeft == 0 {
				return false, state
			}
			stepsLeft--
			ordered[op] = true
			return true, next
		},
	}
	ok := porcupine.CheckOperations(model, porcupineHistory(ops))
	countOperations(ops, !ok && stepsLeft == 0, tally)
	if ok {
		return nil
	}
	problem := "the history is not strictly serializable"
	if stepsLeft == 0 {
		problem = "the search for a serial order exceeded its limit"
	}
	if i := slices.IndexFunc(ops, func(op *operation) bool {
		return !ordered[op] && op.outcome != unknown && op.outcome != failed
	}); i >= 0 {
		problem += "; no order reaches the last of these operations:"
		for _, op := range ops[max(0, i-12) : i+1] {
			problem += "\n  " + op.String()
		}
	}
	return []string{problem}
}

// unknownOutcome excuses a write that may take effect at any time or never.
const unknownOutcome history.Excuse = "unknown outcome"

// countOperations counts the operations of a search. A failed write is judged, because the model
// rejects every trace of it.
func countOperations(ops []*operation, gaveUp bool, tally history.Tally) {
	for _, op := range ops {
		switch {
		case gaveUp:
			tally.Count(history.SearchLimit, 1)
		case op.outcome == unknown:
			tally.Count(unknownOutcome, 1)
		default:
			tally.Judge(1)
		}
	}
}

// porcupineHistory converts ops, and adds an operation without input that marks their end.
func porcupineHistory(ops []*operation) []porcupine.Operation {
	out := []porcupine.Operation{{Call: math.MaxInt64 - 2, Return: math.MaxInt64 - 1}}
	for _, op := range ops {
		switch op.outcome {
		case failed:
		case unknown:
			out = append(out, porcupine.Operation{Input: op, Call: op.start, Return: math.MaxInt64})
		default:
			out = append(out, porcupine.Operation{Input: op, Call: op.start, Return: op.end})
		}
	}
	return out
}
