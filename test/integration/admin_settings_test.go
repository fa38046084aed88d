package integration

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/base/keyfile"
	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/internal/tools/doctor"
	"github.com/starling-db/starling/internal/tools/humanize"
	"github.com/starling-db/starling/node/config"
)

func (c *cluster) wantSettingFindings(want ...string) {
	c.t.Helper()
	findings, err := doctor.RunChecks(c.t.Context(), c.ClientAt(0))
	must(c.t, err)
	var got []string
	for _, f := range findings {
		if f.Check == "settings" {
			got = append(got, strings.TrimPrefix(f.Message, "nodes differ in "))
		}
	}
	if !slices.Equal(got, want) {
		c.t.Errorf("doctor reports %q, want %q", got, want)
	}
}

func TestDoctorReportsUnequalSettings(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Options{Nodes: 3, SpareNodes: 1, Configure: func(i int, cfg *config.Config) {
			cfg.MaxValueBytes, cfg.MaxClockOffset = 1<<20, time.Second
			cfg.HintRate += config.Bytes(i) // may differ
		}})
		c.startSpareNodes(3)
		c.wantSettingFindings()

		key, file := keyfile.Key{1}, filepath.Join(t.TempDir(), "archive.key")
		c.Stop(1)
		c.Configure(1, func(cfg *config.Config) { cfg.MaxValueBytes = 2 << 20 })
		c.Start(1)
		c.Stop(3)
		c.Configure(3, func(cfg *config.Config) {
			cfg.MaxClockOffset, cfg.Archive, cfg.ArchiveKey = 2*time.Second, t.TempDir(), file
		})
		c.startSpareNodes(3)
		c.awaitGate(1, 200, "ready")
		c.awaitGate(3, 200, "is a spare")
		limits := []string{"--max-clock-offset (1s: n1, n2, n3; 2s: n4)", "--max-value-bytes (1MiB: n1, n3, n4; 2MiB: n2)"}
		c.wantSettingFindings(append([]string{"--archive-key (no archive: n1, n2, n3; unreadable: n4)"}, limits...)...)
		must(t, os.WriteFile(file, []byte(keyfile.Archive.Text(key)), 0o600))
		c.wantSettingFindings(append([]string{"--archive-key (" + keyfile.Fingerprint(key) + ": n4; no archive: n1, n2, n3)"}, limits...)...)
	})
}

func TestStatusNamesSpares(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Options{Nodes: 3, SpareNodes: 1})
		c.startSpareNodes(3)
		c.awaitGate(3, 200, "is a spare")
		for _, asked := range []int{0, 3} {
			status, err := c.ClientAt(asked).Status(t.Context())
			must(t, err)
			i := slices.IndexFunc(status.Nodes, func(n client.NodeStatus) bool { return n.Spare })
			if i < 0 || status.Nodes[i].Name != "n4" || humanize.NodeState(status.Nodes[i]) != "alive, spare" {
				t.Errorf("%s reports %+v", c.Name(asked), status.Nodes)
			}
		}
	})
}
