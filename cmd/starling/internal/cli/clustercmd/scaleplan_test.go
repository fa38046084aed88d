package clustercmd

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
)

func TestParseNodeSets(t *testing.T) {
	sets, err := parseNodeSets([]string{"starling=5", "eu-a=1"})
	if err != nil || len(sets) != 2 || sets[0] != (nodeSet{"starling", 5}) || sets[1] != (nodeSet{"eu-a", 1}) {
		t.Errorf("%v, %v", sets, err)
	}
	for _, bad := range []string{
		"starling", "starling=", "=3", "starling=x", "starling=0", "starling=-1", "eu-a=1 eu-a=2",
	} {
		if _, err := parseNodeSets(strings.Fields(bad)); cmdenv.ExitCode(err) != cmdenv.ExitUsage {
			t.Errorf("%s: %v", bad, err)
		}
	}
}

func TestParseNodeName(t *testing.T) {
	s := scaleTarget{sets: []nodeSet{{"starling", 3}, {"starling-a", 1}}}
	for node, want := range map[string]string{
		"starling-0": "starling 0", "starling-12": "starling 12", "starling-a-0": "starling-a 0",
		"starling": "", "starling-": "", "starling-01": "", "starling-+1": "", "starling--1": "",
		"starling-b-0": "", "n1": "",
	} {
		set, number, is := s.parseNodeName(node)
		if got := fmt.Sprint(set.name, " ", number); is != (want != "") || is && got != want {
			t.Errorf("%s is %s, %v", node, got, is)
		}
	}
}

// scaleFixture describes a cluster by its members, departing nodes, running nonmembers and dead
// nodes.
type scaleFixture struct {
	members, departingNodes, nonmembers, deadNodes string
	staged                                         []client.RingChange
	rebalance                                      *client.RingEvent
	history                                        []client.RingEvent
	selfHealing                                    *client.SelfHealing
}

func (s scaleFixture) toScaleState() scaleState {
	v := scaleState{
		ring:        &client.RingDescription{Staged: s.staged, Moving: s.rebalance != nil, History: s.history},
		selfHealing: s.selfHealing, maxReplicas: 3, maxReplicasBucket: "default",
	}
	if s.rebalance != nil {
		v.ring.History = []client.RingEvent{{Kind: client.MoveCommitted}, *s.rebalance}
	}
	for _, name := range strings.Fields(s.members) {
		v.ring.Members = append(v.ring.Members, client.RingMember{Name: name})
		state := client.Alive
		if strings.Contains(s.deadNodes, name) {
			state = client.Dead
		}
		v.nodes = append(v.nodes, client.NodeStatus{Name: name, Member: true, Liveness: state})
	}
	for _, name := range strings.Fields(s.departingNodes) {
		v.ring.Members = append(v.ring.Members, client.RingMember{Name: name, Departing: true})
		v.nodes = append(v.nodes, client.NodeStatus{Name: name, Liveness: client.Alive})
	}
	for _, name := range strings.Fields(s.nonmembers) {
		v.nodes = append(v.nodes, client.NodeStatus{Name: name, Liveness: client.Alive})
	}
	return v
}

func joinChange(node string) client.RingChange {
	return client.RingChange{Kind: client.AddNode, Node: node, Zone: "z", Weight: 1}
}
func leaveChange(node string) client.RingChange {
	return client.RingChange{Kind: client.LeaveNode, Node: node}
}

func TestScalingSteps(t *testing.T) {
	const three, six = "s-0 s-1 s-2", "s-0 s-1 s-2 s-3 s-4 s-5"
	healed := []client.RingEvent{
		{Kind: client.MoveBegun, Removed: []string{"s-3"}, Automatic: true}, {Kind: client.MoveCommitted, Automatic: true},
	}
	returned := func(state client.SelfHealingState, history ...client.RingEvent) scaleFixture {
		return scaleFixture{
			members: three, nonmembers: "s-3", history: history, selfHealing: &client.SelfHealing{On: true, State: state},
		}
	}
	raised := []client.ResizedBucket{{Name: "default", From: 1, To: 3}}
	for what, test := range map[string]struct {
		fixture scaleFixture
		want    string // the sets
		step    string // the expected step
		wantErr error
	}{
		"nothing to do": {scaleFixture{members: three}, "s=3", "done", nil},
		"grow":          {scaleFixture{members: three, nonmembers: "s-3 s-4"}, "s=5", "+s-3 +s-4", nil},
		"shrink":        {scaleFixture{members: six}, "s=4", "-s-4 -s-5", nil},
		"grow and shrink in one rebalance": {
			scaleFixture{members: three + " a-0 a-1", nonmembers: "s-3"}, "s=4 a=1", "-a-1 +s-3", nil,
		},
		"gap in the node numbers":         {scaleFixture{members: "s-0 s-2 s-3 s-4", nonmembers: "s-1"}, "s=4", "-s-4 +s-1", nil},
		"nodes outside the sets are kept": {scaleFixture{members: "n1 n2 s-0 s-1"}, "s=1", "-s-1", nil},
		"not started yet": {
			scaleFixture{members: three, nonmembers: "s-3"}, "s=5", "wait: have not started yet: s-4", nil,
		},
		"handoff in progress": {
			scaleFixture{members: three, departingNodes: "s-3"}, "s=3", "wait: s-3 to hand off all data", nil,
		},
		"departing node is needed again": {
			scaleFixture{members: three, departingNodes: "s-3", nonmembers: "s-4"}, "s=5", "wait: s-3 to hand off all data", nil,
		},
		"staged before": {
			scaleFixture{members: three, nonmembers: "s-3 s-4", staged: []client.RingChange{joinChange("s-3")}},
			"s=5", "(+s-3) +s-4", nil,
		},
		"staged for another count": {scaleFixture{
			members: three, nonmembers: "s-3 s-4", staged: []client.RingChange{joinChange("s-3"), joinChange("s-4")},
		}, "s=4",
			"(+s-3) withdraw s-4", nil},
		"unneeded staged change": {
			scaleFixture{members: three, staged: []client.RingChange{leaveChange("s-2")}}, "s=3", "withdraw s-2", nil,
		},
		"operator staged a weight change": {
			scaleFixture{members: three, staged: []client.RingChange{{Kind: client.WeighNode, Node: "s-1", Weight: 2}}},
			"s=3", "starling cluster unstage", client.ErrRingChange,
		},
		"operator staged a join": {
			scaleFixture{members: three, staged: []client.RingChange{joinChange("n9")}}, "s=3",
			"n9 joins", client.ErrRingChange,
		},
		"scaling rebalance in progress": {
			scaleFixture{members: six, rebalance: &client.RingEvent{Kind: client.MoveBegun, Added: []string{"s-5"}}},
			"s=6", "wait: in progress", nil,
		},
		"rebalance to another node count": {scaleFixture{
			members: six, rebalance: &client.RingEvent{Kind: client.MoveBegun, Added: []string{"s-5"}},
		}, "s=3",
			"wait: in progress", nil},
		"a join that raises N": {scaleFixture{
			members: three, rebalance: &client.RingEvent{Kind: client.MoveBegun, Added: []string{"s-1", "s-2"}, Resized: raised},
		}, "s=3", "wait: in progress", nil},
		"N is raised after the join": {
			scaleFixture{members: three, rebalance: &client.RingEvent{Kind: client.MoveBegun, Resized: raised}},
			"s=3", "wait: in progress", nil,
		},
		"unrelated rebalance in progress": {
			scaleFixture{members: six, rebalance: &client.RingEvent{Kind: client.MoveBegun, Added: []string{"n9"}}},
			"s=6", "starling cluster abort", client.ErrRingChange,
		},
		"a replacement": {scaleFixture{
			members:   six,
			rebalance: &client.RingEvent{Kind: client.MoveBegun, Added: []string{"s-5"}, Removed: []string{"s-5"}},
		}, "s=6",
			"starling cluster abort", client.ErrRingChange},
		"an automatic replacement": {scaleFixture{
			members:   six,
			rebalance: &client.RingEvent{Kind: client.MoveBegun, Added: []string{"s-5"}, Removed: []string{"s-5"}, Automatic: true},
		}, "s=6", "wait: a rebalance of self-healing", nil},
		"an empty node with a dead member's name": {
			scaleFixture{members: three, deadNodes: "s-1", nonmembers: "s-1"}, "s=3", "done", nil,
		},
		"a returned node is wanted":         {returned(client.SelfHealingWaiting, healed...), "s=4", "+s-3", nil},
		"a returned node is surplus":        {returned(client.SelfHealingWaiting, healed...), "s=3", "wait: add s-3 again", nil},
		"a returned node will not be added": {returned(client.SelfHealingBlocked, healed...), "s=3", "done", nil},
		"the automatic removal was aborted": {
			returned(client.SelfHealingWaiting, healed[0], client.RingEvent{Kind: client.MoveAborted}), "s=3", "done", nil,
		},
		"a split": {
			scaleFixture{members: six, rebalance: &client.RingEvent{Kind: client.MoveBegun, Partitions: 512}},
			"s=6", "512 partitions", client.ErrRingChange,
		},
		"fewer than N": {
			scaleFixture{members: three}, "s=2", "only 2 nodes would remain, but bucket default needs 3",
			client.ErrRingChange,
		},
		"unknown set name":  {scaleFixture{members: three}, "x=3", "no node is named x-0", client.ErrUnknownNode},
		"a set that is new": {scaleFixture{members: three}, "s=3 x=2", "wait: have not started yet: x-0, x-1", nil},
		"dead node must leave": {
			scaleFixture{members: six, deadNodes: "s-5"}, "s=5", "starling cluster remove s-5", client.ErrRingChange,
		},
	} {
		sets, err := parseNodeSets(strings.Fields(test.want))
		if err != nil {
			t.Fatal(err)
		}
		next, err := scaleTarget{sets: sets}.nextStep(test.fixture.toScaleState())
		if !errors.Is(err, test.wantErr) || test.wantErr == nil && err != nil {
			t.Errorf("%s: %v", what, err)
		}
		if got := stepText(next, err); got != test.step &&
			(test.wantErr == nil && next.waitReason == "" ||
				!strings.Contains(got, strings.TrimPrefix(test.step, "wait: "))) {
			t.Errorf("%s: %s, want %s", what, got, test.step)
		}
	}
	// With --leave-only, which runs before an upgrade that grows one set and shrinks another, the
	// step only removes nodes.
	next, err := scaleTarget{sets: []nodeSet{{"s", 5}, {"a", 1}}, leaveOnly: true}.nextStep(
		scaleFixture{members: three + " a-0 a-1"}.toScaleState())
	if got := stepText(next, err); got != "-a-1" {
		t.Errorf("leaving only: %s", got)
	}
}

func stepText(s scaleStep, err error) string {
	if err != nil {
		return err.Error()
	}
	if s.waitReason != "" {
		return "wait: " + s.waitReason
	}
	var parts []string
	for _, c := range s.changes {
		text := "+" + c.Node
		if c.Kind == client.LeaveNode {
			text = "-" + c.Node
		}
		isNew := false
		for _, n := range s.toStage {
			isNew = isNew || n.Node == c.Node
		}
		if !isNew {
			text = "(" + text + ")"
		}
		parts = append(parts, text)
	}
	for _, name := range s.nodesToUnstage {
		parts = append(parts, "withdraw "+name)
	}
	if len(parts) == 0 {
		return "done"
	}
	return strings.Join(parts, " ")
}

func TestScaleStaysInRegion(t *testing.T) {
	state := scaleState{ring: &client.RingDescription{
		Members: []client.RingMember{{Name: "s-0", Zone: "eu/a"}, {Name: "s-1", Zone: "eu/b"}},
	}}
	step := func(name, datacenter string) (scaleStep, error) {
		return scaleTarget{sets: []nodeSet{{name, 1}}, datacenter: datacenter}.nextStep(state)
	}
	if next, err := step("s", "eu"); err != nil || len(next.changes) != 1 {
		t.Errorf("own members: got %+v, %v; want s-1 to leave", next, err)
	}
	if next, err := step("s", "us"); err == nil || !strings.Contains(err.Error(), "outside datacenter us") {
		t.Errorf("another region's members: got %+v, %v; want a refusal", next, err)
	}
	if next, err := step("new", "us"); err != nil || !next.nodesNotStarted {
		t.Errorf("a new region: got %+v, %v; want a wait", next, err)
	}
}
