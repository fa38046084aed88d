package handoff

import (
	"fmt"
	"strings"
	"testing"
)

func TestEvaluateConnections(t *testing.T) {
	peers := map[string]peerConnection{
		"up":       {answers: true, pings: true, ready: true, reachesMajority: true},
		"old":      {answers: true, pings: true, ready: true},
		"dead":     {},
		"blocked":  {answers: true, ready: true, reachesMajority: true},
		"isolated": {answers: true, ready: true},
		"starting": {answers: true, reachesMajority: true},
		"hints":    {answers: true, pings: true, ready: true, holdsHints: true},
	}
	for kinds, want := range map[string]string{
		"":                       "ok ",
		"up old":                 "ok ",
		"dead":                   "ok warning: without n2",
		"old old old dead":       "ok warning: without n5",
		"dead dead":              "failed this node cannot reach most members",
		"up up up blocked":       "failed no ping from n5 has recently reached this node's peer port host:7401",
		"up isolated":            "ok warning: no ping from n3",
		"up starting":            "ok warning: no ping from n3",
		"isolated isolated":      "failed no ping from n2, n3",
		"isolated":               "failed no ping from n2",
		"isolated dead":          "failed no ping from n2",
		"up hints":               "ok warning: writes that this node missed have yet to arrive from n3",
		"spare: blocked blocked": "ok note: this node is not a member",
	} {
		list, isSpare := strings.CutPrefix(kinds, "spare:")
		c := connections{isMember: !isSpare, members: 1, peerAddr: "host:7401", detailed: true}
		for _, kind := range strings.Fields(list) {
			p := peers[kind]
			c.members++
			p.name = fmt.Sprint("n", c.members)
			c.peers = append(c.peers, p)
		}
		result := func() string {
			warnings, err := c.evaluate()
			if err != nil {
				return "failed " + err.Error()
			}
			return "ok " + strings.Join(warnings, "\n")
		}
		if got := result(); !strings.HasPrefix(got, want) || want == "ok " && got != want {
			t.Errorf("%q: got %q, want %q", kinds, got, want)
		}
		c.detailed = false
		if got := result(); strings.Contains(got, "host:") || strings.Contains(got, " n2") ||
			strings.Contains(got, " n3") || strings.Contains(got, " n5") {
			t.Errorf("%q: an unauthenticated caller gets %q", kinds, got)
		}
	}
}
