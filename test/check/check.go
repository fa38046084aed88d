// Package check verifies a history against all of the store's guarantees. Each checker is a
// subpackage that documents its guarantee and exceptions. Package item holds their shared analysis,
// and package historytest builds histories for their tests.
//
// Each checker counts in Run.Coverage the cases that it judged and those that it excused. A case to
// which its guarantee does not apply, such as another conflict policy, is neither.
//
// To add a checker, give it a Check function, list it in All and Names, and test it on valid and
// invalid histories in NAME_test.go of this directory, where the checkers share one test binary. Also
// add a case to check_test.go that corrupts a random history in a way that the checker must detect.
package check

import (
	"github.com/starling-db/starling/test/check/causality"
	"github.com/starling-db/starling/test/check/converged"
	"github.com/starling-db/starling/test/check/deleted"
	"github.com/starling-db/starling/test/check/durable"
	"github.com/starling-db/starling/test/check/linear"
	"github.com/starling-db/starling/test/check/lww"
	"github.com/starling-db/starling/test/check/phantom"
	"github.com/starling-db/starling/test/check/placement"
	"github.com/starling-db/starling/test/check/quorumcount"
	"github.com/starling-db/starling/test/check/resources"
	"github.com/starling-db/starling/test/check/session"
	"github.com/starling-db/starling/test/check/siblings"
	"github.com/starling-db/starling/test/history"
)

// Names lists the names under which All counts its cases in Run.Coverage.
var Names = []string{
	phantom.Name, durable.Name, siblings.Name, lww.Name, deleted.Name, session.Name, linear.Name,
	quorumcount.Name, causality.Name, converged.Name, placement.Name, resources.Name, session.TokensName,
}

// All runs every checker.
func All(run *history.Run) (out []history.Violation) {
	for _, check := range []func(*history.Run) []history.Violation{
		phantom.Check, durable.Check, siblings.Check, lww.Check, deleted.Check, session.Check, linear.Check,
		quorumcount.Check, causality.Check, converged.Check, placement.Check, resources.Check, session.CheckTokens,
	} {
		out = append(out, check(run)...)
	}
	return out
}
