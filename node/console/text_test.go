package console

import (
	"cmp"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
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

func TestSplitCommands(t *testing.T) {
	for _, want := range []string{
		"", "restart the node", "the starling to restart",
		"restart the node (if it fails, run [starling doctor node] on its machine); run [starling cluster replace n5]",
		"run [starling cluster join NAME]; if it lost its data, run [starling cluster replace NAME] instead",
		"run [starling health --http-addr HOST:7403] for each node",
		"run [starling cluster replicas on 3], then run [starling cluster plan].",
		`run [starling cluster replicas 'a, b; to it'\''s' 3] again`,
		"see [starling status --addr db1.example:7400,db2:7400]. It lists nodes.",
		"([starling cluster replace n1])", "[starling backup --help]",
	} {
		var got strings.Builder
		for _, p := range splitCommands(strings.NewReplacer("[", "", "]", "").Replace(want)) {
			if p.IsCommand {
				p.Text = "[" + p.Text + "]"
			}
			got.WriteString(p.Text)
		}
		if got.String() != want {
			t.Errorf("got  %s\nwant %s", &got, want)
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
		{lag(client.Green), nil, badge{classInactive, "none in the last 5m"}}, // an older release
		{&client.Lag{Severity: client.Green}, &client.NodeResources{}, badge{classInactive, "no partitions"}},
		{&client.Lag{Severity: client.Yellow, Rebuilding: 2}, nil, badge{classWarning, "rebuilding 2 partitions"}},
		{nil, nil, badge{classInactive, noData}},
	} {
		if got := repairBadge(&client.NodeStatus{Member: true, Lag: c.lag}, c.resources); got != c.want {
			t.Errorf("got %v, want %v", got, c.want)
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
