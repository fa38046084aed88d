package integration

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node/config"
	"github.com/starling-db/starling/node/telemetry/diagnostics"
)

// An embedded node resolves an automatic cache size, and reports the size that it logged.
func TestAutoCacheSize(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Options{Nodes: 1, Configure: func(_ int, cfg *config.Config) {
			cfg.CacheBytes = config.AutoSize
		}})
		response, err := c.HTTPClient().Get("http://" + c.HTTPAddr(0) + "/debug/node")
		must(t, err)
		defer response.Body.Close()
		var report diagnostics.Report
		must(t, json.NewDecoder(response.Body).Decode(&report))
		text := report.Settings["cache-bytes"]
		if size, err := config.ParseBytes(text); err != nil || uint64(size) > report.Machine.Memory/2 {
			t.Errorf("cache-bytes is %q, want a size of at most half of %d bytes", text, report.Machine.Memory)
		}
		if want := " cache_bytes=" + text + " item_cache_bytes=1MiB"; !strings.Contains(c.Log(0), want) {
			t.Errorf("log does not contain %q:\n%s", want, c.Log(0))
		}
	})
}
