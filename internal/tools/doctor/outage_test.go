package doctor

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
)

func TestOutageListsOnlyWhatApplies(t *testing.T) {
	for want, change := range map[string]func(*clusterState){
		"requests to bucket carts": func(s *clusterState) { s.buckets[0].W = client.All },
		"stream of t ":             func(s *clusterState) { s.withSchemas[0].Schema = `{"Stream":{"State":"RECORDING"}}` },
		"bounded reads":            func(s *clusterState) { s.status.Replication = make([]client.ReplicationLag, 1) },
		"full backup":              func(s *clusterState) { s.archive.On = true },
		"upgrade":                  func(s *clusterState) { s.status.Nodes[1].Version = "1.3" },
		"cannot be reused":         func(s *clusterState) { s.status.Nodes[2].Liveness = client.Left },
		"rebuild of a ":            func(s *clusterState) { s.status.Nodes[0].Lag = &client.Lag{Rebuilding: 1} },
	} {
		s := healthyState()
		s.status.Nodes[1].Liveness, s.archive.On = client.Dead, false
		s.withSchemas = []client.Bucket{{Name: "t", Schema: `{"Stream":{"State":"ENABLED"}}`}, {Schema: "opaque"}}
		if got := fmt.Sprint(checkOutage(&s)); strings.Contains(got, want) {
			t.Errorf("%q does not apply, but got %s", want, got)
		}
		change(&s)
		if got := fmt.Sprint(checkOutage(&s)); !strings.Contains(got, want) {
			t.Errorf("%q is missing from %s", want, got)
		}
	}
}

func TestSlowNodeIsNoOutage(t *testing.T) {
	for silence, want := range map[time.Duration][]string{time.Second: nil, time.Minute: {"b"}} {
		s := healthyState().status
		s.Nodes[1].Liveness = client.Suspect
		for _, from := range []string{"a", "c"} {
			s.Links = append(s.Links, client.LinkTrouble{From: from, To: "b", Liveness: client.Suspect, Silent: silence})
		}
		if got := silentMembers(s); !slices.Equal(got, want) {
			t.Errorf("after %v: got %v, want %v", silence, got, want)
		}
	}
}

func TestLimitsDescribeTheClosestNode(t *testing.T) {
	s := healthyState()
	for i, used := range []uint64{60, 90, 70} {
		s.status.LimitUsage = append(s.status.LimitUsage, client.LimitUsage{Node: s.status.Nodes[i].Name, Kind: "future", Used: used, Limit: 100})
	}
	want := []Finding{{State: StateWarn, Message: "b uses 90 of 100 for future", Help: defaultAdvice, Nodes: []string{"a", "b", "c"}}}
	if got := checkLimits(&s); fmt.Sprint(got) != fmt.Sprint(want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
