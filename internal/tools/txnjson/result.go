package txnjson

import (
	"strconv"

	"github.com/starling-db/starling/client"
)

// Result is the JSON form of a commit.
type Result struct {
	*client.Commit
	// Numbers holds the results of the add actions, in order.
	Numbers []Number `json:"numbers,omitempty"`
}

// Number is the result of an add action.
type Number struct {
	// Action is the action's zero-based position.
	Action int `json:"action"`
	// Value is an int64, or its decimal string.
	Value any `json:"value"`
}

// NewResult describes the commit of numActions actions. If quoted is set, the numbers are strings.
func NewResult(commit *client.Commit, numActions int, quoted bool) Result {
	result := Result{Commit: commit}
	for i := range numActions {
		switch n, ok := commit.Number(i); {
		case ok && quoted:
			result.Numbers = append(result.Numbers, Number{i, strconv.FormatInt(n, 10)})
		case ok:
			result.Numbers = append(result.Numbers, Number{i, n})
		}
	}
	return result
}
