package monitoring_test

import (
	"bytes"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"
)

const (
	alertsFile  = "alerts.yaml"
	runbookFile = "../../docs/operate/alerts.md"
)

// alertRules holds the parts of alerts.yaml that the tests use.
type alertRules struct {
	Groups []struct {
		Rules []struct {
			Alert, Expr, For    string
			Labels, Annotations map[string]string
		}
	}
}

func loadAlertRules(t *testing.T) (r alertRules) {
	t.Helper()
	b, err := os.ReadFile(alertsFile)
	if err == nil {
		err = yaml.Unmarshal(b, &r)
	}
	if err != nil {
		t.Fatal(err)
	}
	return r
}

// TestAlertsHaveRunbooks checks that each alert links to its runbook section, and that at most
// eight alerts have the severity "page".
func TestAlertsHaveRunbooks(t *testing.T) {
	page, err := os.ReadFile(runbookFile)
	if err != nil {
		t.Fatal(err)
	}
	var explained, named []string
	for _, heading := range regexp.MustCompile(`(?m)^#+ (Starling\w+)$`).FindAllStringSubmatch(string(page), -1) {
		explained = append(explained, heading[1])
	}
	pages := 0
	for _, r := range loadAlertRules(t).Groups[0].Rules {
		named = append(named, r.Alert)
		if want := "https://github.com/starling-db/starling/blob/main/docs/operate/alerts.md#" + strings.ToLower(r.Alert); r.Annotations["runbook_url"] != want {
			t.Errorf("%s links to %q, want %q", r.Alert, r.Annotations["runbook_url"], want)
		}
		if r.Labels["severity"] == "page" {
			pages++
		}
	}
	if !slices.Equal(explained, named) {
		t.Errorf("%s explains\n%q\nand the alerts are\n%q", runbookFile, explained, named)
	}
	if pages > 8 {
		t.Errorf("%d alerts have severity page, want at most 8", pages)
	}
}

// TestChartAlertsAreUpToDate checks the Helm chart's copy of alerts.yaml. A chart cannot read files
// outside its directory. To regenerate the copy:
//
//	go test ./deploy/monitoring -run UpToDate -rewrite
func TestChartAlertsAreUpToDate(t *testing.T) {
	const chartCopy = "../helm/files/alerts.yaml"
	want, err := os.ReadFile(alertsFile)
	if err != nil {
		t.Fatal(err)
	}
	if *rewrite {
		if err := os.WriteFile(chartCopy, want, 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if got, err := os.ReadFile(chartCopy); err != nil || !bytes.Equal(got, want) {
		t.Errorf("%s differs from %s; run this test with -rewrite (%v)", chartCopy, alertsFile, err)
	}
}
