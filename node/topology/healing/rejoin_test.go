package healing

import (
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/node/topology/planner"
	"github.com/starling-db/starling/ring"
)

// The returned node is n6, or n1 if its successor has died.
func TestCheckRejoin(t *testing.T) {
	twoSick := func(w *world) { w.sicken(3, Sickness{}, 2); w.sicken(5, Sickness{}, 2) }
	atLimit := func(w *world) { w.RecentActions = 3 }
	for name, c := range map[string]struct {
		node, zone string
		change     func(*world)
		want       string // a part of the refusal and its remedy, or "" if the node may wipe its data
	}{
		"join":                   {"n6", "a", atLimit, ""},
		"join in another zone":   {"n6", "b", func(*world) {}, "restart n6 with its previous --zone"},
		"automatic join":         {"n6", "b", func(w *world) { w.Rejoiners[0].AutoJoin = true }, ""},
		"join beside a death":    {"n6", "a", func(w *world) { w.kill(time.Second, 3) }, ""},
		"join in a shared crash": {"n6", "a", twoSick, "n3, n5 keep failing"},
		"within the delay":       {"n1", "a", func(w *world) { w.kill(time.Second, 1) }, ""},
		"daily limit":            {"n1", "a", atLimit, "--max-per-day 4"},
		"no majority":            {"n1", "a", func(w *world) { w.kill(delay, 3, 5) }, "not a majority"},
		"another zone":           {"n1", "b", func(*world) {}, `its zone is "b" instead of "a"`},
		"successor seems alive":  {"n1", "a", func(w *world) { w.View.Nodes[0].SeenAliveBy = []string{"n2"} }, "see as alive"},
		"R=1":                    {"n1", "a", func(w *world) { w.setBucket(3, 1, 3) }, "only an operator can change the ring"},
		"second empty node": {"n1", "a", func(w *world) { w.replaceByEmpty("n3", time.Hour) },
			"| restart n1 with an empty data directory and run starling cluster replace n1"},
	} {
		w := newWorld(t, "a a b b c")
		o := Outsider{
			Node:        planner.Node{ID: id(9), Name: c.node, Zone: c.zone, Alive: true},
			Predecessor: metadata.Departure{Epoch: 2, Automatic: true, Zone: "a", Returned: true},
		}
		w.Rejoiners, w.Returned = []Outsider{o}, []ring.NodeID{o.ID}
		w.View.Nodes, w.View.Departed = append(w.View.Nodes, o.Node), map[ring.NodeID]bool{o.ID: true}
		if c.node == "n1" {
			w.kill(delay, 1)
		}
		c.change(w)
		got := ""
		if d := CheckRejoin(&w.Input, w.Rejoiners[0]); d != nil {
			checkRemedy(t, name, *d)
			got = d.Detail + " | " + d.Remedy
		}
		if !strings.Contains(got, c.want) || c.want == "" && got != "" {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}
