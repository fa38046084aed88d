package console

import (
	"cmp"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/tools/doctor"
)

func TestCompareNames(t *testing.T) {
	sorted := []string{
		"", "7", "db-2-a", "db-2-b", "db-10-a", "n", "n0", "n01", "n1", "n1a", "n2", "n10",
		"n99999999999999999999998", "n99999999999999999999999", "na",
	}
	for i, a := range sorted {
		for j, b := range sorted {
			if got := compareNames(a, b); got != cmp.Compare(i, j) {
				t.Errorf("compareNames(%q, %q) = %d", a, b, got)
			}
		}
	}
}

func TestRepairBadgeClaimsOnlyReportedRepairs(t *testing.T) {
	lag := func(s client.Severity) *client.Lag {
		return &client.Lag{Severity: s, Worst: &client.PartitionLag{Age: 5 * time.Minute}}
	}
	for _, c := range []struct {
		lag       *client.Lag
		resources *client.NodeResources
		want      badge
	}{
		{lag(client.Green), &client.NodeResources{LastFullRepairAge: new(time.Minute)}, badge{classOK, "1m ago"}},
		{lag(client.Green), &client.NodeResources{}, badge{classInactive, "not yet"}},
		{lag(client.Red), &client.NodeResources{}, badge{classCritical, "not yet"}},
		{lag(client.Green), nil, badge{classInactive, "repair lag 5m"}}, // an older release
		{&client.Lag{Severity: client.Green}, &client.NodeResources{}, badge{classInactive, "no partitions"}},
		{&client.Lag{Severity: client.Yellow, Rebuilding: 2}, nil, badge{classWarning, "rebuilding 2 partitions"}},
		{nil, nil, badge{classInactive, noData}},
	} {
		if got := repairBadge(&client.NodeStatus{Member: true, Lag: c.lag}, c.resources); got != c.want {
			t.Errorf("got %v, want %v", got, c.want)
		}
	}
}

func TestPendingPartitionDoesNotHideOldRepair(t *testing.T) {
	s := &client.Status{Nodes: []client.NodeStatus{{Member: true}}}
	r := client.NodeResources{LastFullRepairAge: new(72 * time.Hour), UnrepairedPartitions: 2}
	age := formatAge(72*time.Hour) + " ago"
	tile := repairTile(s, newActivityReport(&client.Activity{Nodes: []client.NodeResources{r}}, nil))
	if tile.Value != age || tile.Note != "oldest across repaired partitions; first repair pending on 1 node" {
		t.Errorf("the tile is %+v", tile)
	}
	if got := repairBadge(&s.Nodes[0], &r).Text; got != age+", 2 partitions pending" {
		t.Errorf("the badge is %q", got)
	}
}

func TestNodeFindingsIgnoreMessage(t *testing.T) {
	all := []doctor.Finding{
		{State: classWarning, Message: "bucket b has a replication factor of 1, so a failure loses data"},
		{State: classWarning, Message: "a, b, c and 1 more", Nodes: []string{"a", "b", "c", "d"}},
	}
	for name, want := range map[string]int{"1": 0, "b": 1, "d": 1} {
		if got := nodeFindings(&client.NodeStatus{Name: name}, all); len(got) != want {
			t.Errorf("node %s has the findings %+v, want %d", name, got, want)
		}
	}
}

func TestCertificateExpiry(t *testing.T) {
	now := time.Date(2026, 3, 14, 12, 0, 0, 0, time.UTC)
	for expires, want := range map[time.Time]measurement{
		{}:                    {"no TLS", "", classInactive},
		now.AddDate(0, 0, 12): {"in 12 days", "2026-03-26", ""},
		now.Add(-time.Second): {"expired", "2026-03-14", classCritical},
	} {
		if got := certificateExpiry(expires, now); got != want {
			t.Errorf("got %v, want %v", got, want)
		}
	}
}
