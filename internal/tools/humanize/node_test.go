package humanize

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
)

func TestLeastHealthyFirst(t *testing.T) {
	lag := func(s client.Severity, age time.Duration) *client.Lag {
		return &client.Lag{Severity: s, Worst: &client.PartitionLag{Age: age}}
	}
	node := func(name string, l client.Liveness, ready bool, lag *client.Lag) client.NodeStatus {
		return client.NodeStatus{Name: name, Liveness: l, Ready: ready, Lag: lag}
	}
	nodes := []client.NodeStatus{
		node("z-silent", client.Alive, true, nil),
		node("a-silent", client.Alive, true, nil),
		node("green", client.Alive, true, lag(client.Green, time.Minute)),
		node("yellow", client.Alive, true, lag(client.Yellow, time.Hour)),
		node("green-older", client.Alive, true, lag(client.Green, 2*time.Minute)),
		node("owns-nothing", client.Alive, true, &client.Lag{Severity: client.Green}),
		node("red", client.Alive, true, lag(client.Red, time.Second)),
		node("yellow-older", client.Alive, true, lag(client.Yellow, 2*time.Hour)),
		node("not-ready", client.Alive, false, lag(client.Green, 0)),
		node("suspect-red", client.Suspect, true, lag(client.Red, time.Hour)),
		node("dead", client.Dead, false, nil),
		node("b-dead", client.Dead, false, nil),
	}
	before := slices.Clone(nodes)
	var got []string
	for _, n := range LeastHealthyFirst(nodes) {
		got = append(got, n.Name)
	}
	want := "b-dead dead suspect-red not-ready red yellow-older yellow green-older green a-silent owns-nothing z-silent"
	if strings.Join(got, " ") != want {
		t.Errorf("%v\nwant %v", got, want)
	}
	for i := range nodes {
		if nodes[i].Name != before[i].Name {
			t.Fatal("LeastHealthyFirst reordered its input")
		}
	}
}

func TestLagText(t *testing.T) {
	worst := func(age time.Duration) *client.PartitionLag { return &client.PartitionLag{Age: age} }
	for want, lag := range map[string]*client.Lag{
		"0s":            {Worst: worst(0)},
		"1m20s":         {Worst: worst(80*time.Second + time.Millisecond)},
		"rebuilding 12": {Worst: worst(time.Hour), Rebuilding: 12},
	} {
		if got := Lag(lag); got != want {
			t.Errorf("%q, want %q", got, want)
		}
	}
	for _, lag := range []*client.Lag{nil, {}} {
		if got := Lag(lag); got != "-" {
			t.Errorf("%q for %v", got, lag)
		}
	}
}
