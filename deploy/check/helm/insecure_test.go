package helm_test

import (
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"

	"github.com/starling-db/starling/node/config"
)

// TestChartNeedsTLSOrInsecure checks that the chart never chooses between the two by itself.
func TestChartNeedsTLSOrInsecure(t *testing.T) {
	const bothRemedies = "tls.enabled=true, or set insecure=private"
	for values, want := range map[string]string{
		"":                              bothRemedies,
		"insecure: off":                 bothRemedies,
		`insecure: "off"`:               bothRemedies,
		"insecure: null":                bothRemedies,
		"settings: {insecure: private}": bothRemedies,
		"{tls: {enabled: true}, settings: {tls: accept}}":               bothRemedies,
		"{tls: {enabled: true}, settings: {client-tls: off}}":           bothRemedies,
		"{tls: {secret: s}, settings: {tls: off, client-tls: require}}": bothRemedies,
		"{insecure: private, settings: {insecure: on}}":                 "remove it there",
		"insecure: public": "/insecure",
	} {
		if _, err := renderChart(t, loadChart(t, repoRoot), nil, values); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got error %v, want %q", values, err, want)
		}
	}
	for values, want := range map[string]string{
		"insecure: private":    "private, TLS off",
		"insecure: on":         "on, TLS off",
		`insecure: "on"`:       "on, TLS off",
		"tls: {enabled: true}": "off, TLS require",
		"{insecure: private, settings: {insecure: off}}":                     "off, TLS off", // for an image of 0.8
		"{insecure: private, tls: {enabled: true}, settings: {tls: accept}}": "private, TLS accept",
	} {
		files, err := renderChart(t, loadChart(t, repoRoot), nil, values)
		if err != nil {
			t.Fatalf("%s: %v", values, err)
		}
		c := checkedServerConfig(t, decodeFiles(t, files)["StatefulSet starling"].(*appsv1.StatefulSet))
		if got := config.WithoutSecrets(c)["insecure"] + ", TLS " + c.PortTLS(); got != want {
			t.Errorf("%s: got %s, want %s", values, got, want)
		}
	}
}
