package session

import (
	"testing"

	"github.com/starling-db/starling/test/check/historytest"
	"github.com/starling-db/starling/test/history"
)

// withToken moves operations to one session that uses a token and sloppy quorums of one replica.
func withToken(ops ...*history.Op) {
	for _, op := range ops {
		op.Session, op.HasToken, op.Strict, op.Quorum = 7, true, false, 1
	}
}

func TestCheckTokens(t *testing.T) {
	type builder = *historytest.Builder
	missOwnWrite := func(s builder) { withToken(s.Put("a"), s.Read()) }
	common := []historytest.Case{
		{Name: "own write", Build: func(s builder) { withToken(s.Put("a"), s.Read("a")) }},
		{Name: "missed write of another client", Build: func(s builder) { s.Put("a"); withToken(s.Read()) }},
		{Name: "missed own write", Want: readYourWrites, Build: missOwnWrite},
		{
			Name: "ring change", Want: readYourWrites, Build: missOwnWrite,
			Edit: func(r *history.Run) { r.HasUntimedRebalance = true },
		},
		{Name: "lost disk", Build: missOwnWrite, Edit: func(r *history.Run) { r.DisksLost = 1 }},
		{Name: "unknown outcome", Build: missOwnWrite, Edit: func(r *history.Run) {
			r.Ops[0].Outcome = history.Unknown
		}},
		{Name: "missed own delete", Want: readYourWrites, Build: func(s builder) {
			withToken(s.Put("a"), s.Delete("d", "a"), s.Read("a"))
		}},
		{Name: "successor", Build: func(s builder) {
			withToken(s.Put("a"))
			s.Put("b", "a")
			withToken(s.Read("b"))
		}},
		{Name: "older value", Want: monotonicReads, Build: func(s builder) {
			s.Put("a")
			s.Put("b", "a")
			withToken(s.Read("b"), s.Read("a"))
		}},
		{Name: "deleted value returns", Want: monotonicReads, Build: func(s builder) {
			s.Put("a")
			s.Delete("d", "a")
			withToken(s.Read("a"), s.Read(), s.Read("a"))
		}},
		{Name: "timestamp before own write", Want: monotonicWrites, Build: func(s builder) {
			a, b := s.Put("a"), s.Put("b")
			b.Key.Sort, b.Dot.HLC = "other", a.Dot.HLC
			withToken(a, b)
		}},
		{Name: "timestamp before read", Want: writesFollowReads, Build: func(s builder) {
			a, read, b := s.Put("a"), s.Read("a"), s.Put("b")
			b.Dot.HLC = a.Dot.HLC - 1
			withToken(read, b)
		}},
	}
	for _, policy := range []history.Policy{history.Siblings, history.LWW} {
		for i := range common {
			common[i].Policy = policy
		}
		t.Run(string(policy), func(t *testing.T) { historytest.RunCases(t, CheckTokens, common) })
	}
	historytest.RunCases(t, CheckTokens, []historytest.Case{
		{Name: "both siblings", Build: func(s builder) { withToken(s.Put("a"), s.Put("b")); s.Read("a", "b") }},
		{Name: "second write alone", Want: monotonicWrites, Build: func(s builder) {
			withToken(s.Put("a"), s.Put("b"))
			s.Read("b")
		}},
		{Name: "write without the value read", Want: writesFollowReads, Build: func(s builder) {
			s.Put("a")
			withToken(s.Read("a"), s.Put("b"))
			s.Read("b")
		}},
	})
}
