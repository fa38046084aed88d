package monitoring_test

import (
	"bytes"
	"encoding/json"
	"flag"
	"os"
	"testing"
)

var rewrite = flag.Bool("rewrite", false, "regenerate dashboard.json and the Helm chart's copy of alerts.yaml")

const dashboardFile = "dashboard.json"

// object is a JSON object.
type object = map[string]any

const (
	columns              = 3 // charts per row
	chartWidth           = 24 / columns
	chartHeight          = 8
	titleHeight          = 1
	grafanaSchemaVersion = 39 // later versions of Grafana read it
)

// TestDashboardIsUpToDate checks that dashboard.json matches panels_test.go. To regenerate it:
//
//	go test ./deploy/monitoring -run TestDashboardIsUpToDate -rewrite
func TestDashboardIsUpToDate(t *testing.T) {
	var want bytes.Buffer
	out := json.NewEncoder(&want)
	out.SetEscapeHTML(false)
	out.SetIndent("", " ")
	if err := out.Encode(dashboard()); err != nil {
		t.Fatal(err)
	}
	if *rewrite {
		if err := os.WriteFile(dashboardFile, want.Bytes(), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if got, err := os.ReadFile(dashboardFile); err != nil || !bytes.Equal(got, want.Bytes()) {
		t.Errorf("%s does not match panels_test.go; run this test with -rewrite (%v)", dashboardFile, err)
	}
}

func dashboard() object {
	return object{
		"title": "Starling", "uid": "starling", "tags": []string{"starling"}, "schemaVersion": grafanaSchemaVersion, "editable": true,
		"refresh": "30s", "time": object{"from": "now-1h", "to": "now"}, "graphTooltip": 1,
		"templating": object{"list": []object{
			{"name": "datasource", "label": "Data source", "type": "datasource", "query": "prometheus"},
			templateVariable("cluster", "Cluster", "starling_node_info", false),
			templateVariable("zone", "Zone", `starling_node_info{cluster="$cluster"}`, true),
			templateVariable("node", "Node", `starling_node_info{cluster="$cluster",zone=~"$zone"}`, true),
		}},
		"panels": layOutPanels(),
	}
}

var datasource = object{"type": "prometheus", "uid": "${datasource}"}

// templateVariable returns a Grafana template variable over the values of a label. The variable "node" uses
// the label "name".
func templateVariable(name, title, series string, many bool) object {
	label := name
	if name == "node" {
		label = "name"
	}
	v := object{
		"name": name, "label": title, "type": "query", "datasource": datasource,
		"refresh": 2, "sort": 1, "multi": many, "includeAll": many,
		"query": object{"query": "label_values(" + series + ", " + label + ")", "refId": name},
	}
	if many {
		v["allValue"], v["current"] = ".*", object{"text": "All", "value": "$__all"}
	}
	return v
}

// layOutPanels lays out the panels in rows.
func layOutPanels() (all []object) {
	y, column := 0, 0
	for i, p := range panels {
		if p.row != "" || column == columns {
			if column > 0 {
				y += chartHeight
			}
			column = 0
		}
		if p.row != "" {
			all = append(all, object{"id": 100 + i, "type": "row", "title": p.row, "gridPos": gridPos(0, y, 24, titleHeight), "panels": []object{}})
			y += titleHeight
		}
		var targets []object
		for n, l := range p.queries {
			targets = append(targets, object{
				"refId": string(rune('A' + n)), "datasource": datasource, "expr": l.query, "legendFormat": l.legend,
			})
		}
		all = append(all, object{
			"id": 1 + i, "type": "timeseries", "title": p.title, "datasource": datasource, "targets": targets,
			"gridPos":     gridPos(column*chartWidth, y, chartWidth, chartHeight),
			"fieldConfig": object{"defaults": object{"unit": p.unit, "min": 0, "custom": object{"fillOpacity": 10, "showPoints": "never"}}, "overrides": []object{}},
			"options":     object{"legend": object{"displayMode": "list", "placement": "bottom"}, "tooltip": object{"mode": "multi", "sort": "desc"}},
		})
		column++
	}
	return all
}

func gridPos(x, y, w, h int) object { return object{"x": x, "y": y, "w": w, "h": h} }
