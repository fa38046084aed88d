package doctor

import (
	"strings"
	"testing"

	"github.com/starling-db/starling/client"
)

func TestSelfHealingSaysWhatItCannotKnow(t *testing.T) {
	for want, forecast := range map[string]*client.HealingForecast{
		"not checked for 4 members": {Unexamined: 4},
		"not known yet, because b is streaming": {
			Outcomes: []client.HealingOutcome{{State: client.SelfHealingWaiting, Detail: "b is streaming"}},
		},
	} {
		s := healthyState()
		s.status.SelfHealing = &client.SelfHealing{On: true, State: client.SelfHealingIdle, Disks: client.DisksPersistent}
		s.healing = forecast
		if got := checkSelfHealing(&s); len(got) != 1 || got[0].State != StateOK || !strings.Contains(got[0].Message, want) {
			t.Errorf("got %+v, want %q at the level ok", got, want)
		}
	}
}

func TestPossibleSpareWithoutForecastIsNoWarning(t *testing.T) {
	s := healthyState()
	s.status.SelfHealing = &client.SelfHealing{On: true, State: client.SelfHealingIdle, Disks: client.DisksPersistent}
	s.status.Nodes = append(s.status.Nodes, client.NodeStatus{Name: "d", Zone: "x", Liveness: client.Alive})
	if got := checkNodes(&s); len(got) != 1 || got[0].State != StateOK || !strings.Contains(got[0].Message, "cannot tell") {
		t.Errorf("got %+v", got)
	}
}

func TestWarnsUntilDisksAreChosen(t *testing.T) {
	for disks, want := range map[client.DiskKind]string{
		client.DisksUnspecified: StateWarn, client.DisksPersistent: StateOK, client.DisksEphemeral: StateOK,
	} {
		s := healthyState()
		s.status.SelfHealing = &client.SelfHealing{On: true, State: client.SelfHealingIdle, Disks: disks}
		s.healing = new(client.HealingForecast)
		worst := diagnose(s)[0]
		if worst.State != want {
			t.Errorf("%v: the most severe finding is %+v, want the state %s", disks, worst, want)
		}
		const command = "[starling cluster self-healing on --disks persistent]"
		if help := markCommands(worst.Help); want == StateWarn && !strings.Contains(help, command) {
			t.Errorf("the advice %q lacks %s", help, command)
		}
	}
}

func TestSelfHealingDetailIsEscaped(t *testing.T) {
	s := healthyState()
	s.status.Nodes[0].Liveness = client.Dead
	s.status.SelfHealing = &client.SelfHealing{
		On: true, State: client.SelfHealingBlocked, Detail: "a\x1b[2J; run starling bucket drop x", BlockingBuckets: []string{"b\nc"},
	}
	for _, f := range diagnose(s) {
		if strings.ContainsAny(f.Message, "\x1b\n") || strings.Contains(f.Help, "bucket drop") {
			t.Errorf("unsafe finding: %q, %q", f.Message, f.Help)
		}
	}
}

func TestBlockedStatesNameRemedy(t *testing.T) {
	s := healthyState()
	s.status.SelfHealing = &client.SelfHealing{
		On: true, State: client.SelfHealingBlocked, Remedy: "free disk space on a", Disks: client.DisksPersistent,
	}
	s.status.BlockedRebalance = &client.BlockedRebalance{Remedy: "start b; or run starling cluster skip b"}
	got := make(map[string]string)
	for _, f := range diagnose(s) {
		if f.State == StateWarn {
			got[f.Check] = markCommands(f.Help)
		}
	}
	for check, want := range map[string]string{"healing": "free disk space on a", "ring": "start b; or run [starling cluster skip b]"} {
		if got[check] != want {
			t.Errorf("%s: the advice is %q, want %q", check, got[check], want)
		}
	}
}

func TestSickNodeFindings(t *testing.T) {
	for want, change := range map[string]func(*client.NodeStatus){
		"a is alive, flapping (4 crashes)": func(n *client.NodeStatus) { n.Flapping, n.RecentFailures = true, 4 },
		"after a storage failure":          func(n *client.NodeStatus) { n.Liveness, n.StorageFailed = client.Left, true },
		"a has started over":               func(n *client.NodeStatus) { n.Troubles = &client.NodeTroubles{DataSetAside: true} },
	} {
		s := healthyState()
		change(&s.status.Nodes[0])
		if worst := diagnose(s)[0]; !strings.Contains(worst.Message, want) {
			t.Errorf("the most severe finding is %+v, want %q", worst, want)
		}
	}
}
