package devcmd

import (
	"strings"
	"testing"

	"github.com/starling-db/starling/client"
)

// Each check accepts a matching response and rejects responses that differ slightly.
func TestTourChecks(t *testing.T) {
	dot, other := client.Dot{Actor: 1, HLC: 10 << 16}, client.Dot{Actor: 2, HLC: 20 << 16}
	status := func(nodes ...client.NodeStatus) *client.Status { return &client.Status{Nodes: nodes} }
	node := func(l client.Liveness, ready bool) client.NodeStatus {
		return client.NodeStatus{Liveness: l, Ready: ready}
	}
	result := func(values ...string) *client.Result {
		r := &client.Result{}
		for _, v := range values {
			r.Versions = append(r.Versions, client.Version{Value: []byte(v)})
		}
		return r
	}
	wrote := func(rows ...client.ReplicaTrace) *client.Written {
		return &client.Written{Explain: &client.Explain{Replicas: rows}}
	}
	read := func(rows ...client.ReplicaTrace) *client.Result {
		return &client.Result{Explain: &client.Explain{Replicas: rows}}
	}
	checkFallbackForN3 := func(w *client.Written) error {
		name, err := checkFallback(w, "n3")
		if err == nil && name != "n5" {
			t.Errorf("fallback = %s, want n5", name)
		}
		return err
	}
	row := client.ReplicaTrace{Node: "n5", Fallback: true, HintFor: "n3", Outcome: "ok"}
	pending, forOther, owner := row, row, row
	pending.Outcome, forOther.HintFor, owner.Fallback = "pending", "n4", false
	answer := client.ReplicaTrace{Node: "n3", Outcome: "ok", Versions: []client.Dot{dot}}
	stale, both, repaired, silent, fallback := answer, answer, answer, answer, answer
	stale.Versions, both.Versions, silent.Versions = []client.Dot{other}, []client.Dot{dot, other}, nil
	repaired.Repaired, fallback.Fallback, silent.Outcome = true, true, "pending"
	hint := client.HintStatus{Holder: "n5", Target: "n3", Items: 1}
	none, elsewhere := hint, hint
	none.Items, elsewhere.Holder = 0, "n4"
	hints := func(missing []string, all ...client.HintStatus) *client.Hints {
		return &client.Hints{Hints: all, Missing: missing}
	}

	for name, test := range map[string]struct {
		err  error
		want string // part of the error, or empty if the check passes
	}{
		"alive": {checkAlive(status(node(client.Alive, true), node(client.Alive, true)), 2), ""},
		"one is dead": {
			checkAlive(status(node(client.Alive, true), node(client.Dead, true)), 2), "1 nodes",
		},
		"one is not ready": {
			checkAlive(status(node(client.Alive, true), node(client.Alive, false)), 2), "1 nodes",
		},
		"stored":                     {checkAckCount(&client.Written{Acknowledged: 3}, 3), ""},
		"stored on fewer":            {checkAckCount(&client.Written{Acknowledged: 1}, 2), "1 node acknowledged"},
		"no siblings":                {checkNoSiblings(&client.Written{Versions: 1}), ""},
		"siblings":                   {checkNoSiblings(&client.Written{Versions: 2}), "2 versions"},
		"values":                     {checkValues(result("b", "a"), "a", "b"), ""},
		"a value too many":           {checkValues(result("b", "a"), "a"), `expected ["a"]`},
		"a value too few":            {checkValues(result("a"), "a", "b"), `has values ["a"]`},
		"the same value twice":       {checkValues(result("a", "a"), "a"), `has values ["a" "a"]`},
		"a fallback":                 {checkFallbackForN3(wrote(owner, forOther, row)), ""},
		"a pending fallback":         {checkFallbackForN3(wrote(pending)), "no fallback"},
		"fallback for another node":  {checkFallbackForN3(wrote(forOther)), "no fallback"},
		"an owner is not a fallback": {checkFallbackForN3(wrote(owner)), "no fallback"},
		"no explanation":             {checkFallbackForN3(&client.Written{}), "no --explain trace"},
		"a hint":                     {checkHint(hints(nil, elsewhere, hint), "n5", "n3"), ""},
		"a hint elsewhere":           {checkHint(hints(nil, elsewhere), "n5", "n3"), "stores no hints"},
		"an empty hint":              {checkHint(hints(nil, none), "n5", "n3"), "stores no hints"},
		"no hints":                   {checkNoHints(hints(nil)), ""},
		"hints are left":             {checkNoHints(hints(nil, hint)), "n5 still stores 1 hint for n3"},
		"a node did not respond":     {checkNoHints(hints([]string{"n4"})), "failed to list the hints on n4"},
		"serves":                     {checkOwnerHasVersion(read(answer), "n3", dot), ""},
		"serves an old version":      {checkOwnerHasVersion(read(stale), "n3", dot), "n3 responded"},
		"serves one more version":    {checkOwnerHasVersion(read(both), "n3", dot), "n3 responded"},
		"repaired by the read":       {checkOwnerHasVersion(read(repaired), "n3", dot), "repaired"},
		"did not answer":             {checkOwnerHasVersion(read(silent), "n3", dot), "pending"},
		"answered as a fallback":     {checkOwnerHasVersion(read(fallback), "n3", dot), "did not query n3"},
		"was not asked":              {checkOwnerHasVersion(read(), "n3", dot), "did not query n3"},
		"read without explanation":   {checkOwnerHasVersion(&client.Result{}, "n3", dot), "no --explain trace"},
		"owners":                     {checkOwnersResponded(&client.Result{Answered: 3}, 3), ""},
		"two owners":                 {checkOwnersResponded(&client.Result{Answered: 2}, 3), "2 nodes"},
		"a fallback among them": {
			checkOwnersResponded(&client.Result{Answered: 3, Fallbacks: 1}, 3), "1 of them as fallbacks",
		},
	} {
		if test.want == "" && test.err != nil ||
			test.want != "" && (test.err == nil || !strings.Contains(test.err.Error(), test.want)) {
			t.Errorf("%s: %v, want %q", name, test.err, test.want)
		}
	}
}
