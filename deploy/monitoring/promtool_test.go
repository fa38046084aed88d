//go:build unix

package monitoring_test

import (
	"fmt"
	"maps"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"
)

// absent marks a scrape from which the series is missing.
var absent = math.NaN()

// replay is a test of alert rules: promtool evaluates the rules over the samples and checks the
// expectations.
type replay struct {
	name string
	// alert is the only rule to load. If it is empty, all rules are loaded.
	alert string
	// step is the interval between samples and between evaluations.
	step         time.Duration
	samples      map[string][]float64 // by series
	expectations []string
}

// expectFiring requires that the given alerts, and no others, fire between the sample indexes first and
// last.
func (r *replay) expectFiring(first, last int, alerts ...string) {
	var want []string
	for _, name := range alerts {
		want = append(want, fmt.Sprintf(`{labels: '{alertname="%s"}', value: 1}`, name))
	}
	window := time.Duration(last-first)*r.step + r.step/2
	r.expectations = append(r.expectations, fmt.Sprintf("  - {expr: %q, eval_time: %.0fs, exp_samples: [%s]}\n",
		fmt.Sprintf(`group by (alertname) (count_over_time(ALERTS{alertstate="firing"}[%.0fs]))`, window.Seconds()),
		(time.Duration(last)*r.step).Seconds(), strings.Join(want, ", ")))
}

// files returns promtool's rule file and test file.
func (r *replay) files(t *testing.T, rulesPath string) (rules, test string) {
	rules = "groups:\n- name: starling\n  rules:\n"
	for _, rule := range loadAlertRules(t).Groups[0].Rules {
		if r.alert == "" || r.alert == rule.Alert {
			rules += fmt.Sprintf("  - alert: %s\n    expr: %q\n", rule.Alert, rule.Expr)
			if rule.For != "" {
				rules += "    for: " + rule.For + "\n"
			}
		}
	}
	var b strings.Builder
	fmt.Fprintf(&b, "rule_files: [%q]\nevaluation_interval: %.0[2]fs\ntests:\n- interval: %.0[2]fs\n  input_series:\n",
		rulesPath, r.step.Seconds())
	for _, series := range slices.Sorted(maps.Keys(r.samples)) {
		var values []string
		for _, v := range r.samples[series] {
			values = append(values, strings.Replace(strconv.FormatFloat(v, 'f', -1, 64), "NaN", "stale", 1))
		}
		fmt.Fprintf(&b, "  - {series: %q, values: %q}\n", series, strings.Join(values, " "))
	}
	return rules, b.String() + "  promql_expr_test:\n" + strings.Join(r.expectations, "")
}

// runReplays uses promtool to check the syntax of alerts.yaml and to run each replay: a test case
// that evaluates alert rules over a series of metric samples.
func runReplays(t *testing.T, replays ...*replay) {
	t.Helper()
	dir, test := t.TempDir(), []string{"test", "rules"}
	for _, r := range replays {
		rulesPath, testPath := filepath.Join(dir, r.name+".rules"), filepath.Join(dir, r.name+".yaml")
		rules, text := r.files(t, rulesPath)
		for path, text := range map[string]string{rulesPath: rules, testPath: text} {
			if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		test = append(test, testPath)
	}
	promtool := prometheusTools(t).promtool
	for _, args := range [][]string{{"check", "rules", alertsFile}, test} {
		if out, err := exec.CommandContext(t.Context(), promtool, args...).CombinedOutput(); err != nil {
			t.Errorf("promtool %s: %v:\n%s", args[0], err, out)
		}
	}
}
