package cli

import (
	"strings"
	"testing"
	"testing/synctest"

	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
)

func TestUnknownDatacenterWarning(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startRegions(t, "eu us")
		c.mustRunLines(t, "set k v")
		for name, want := range map[string]string{
			"EU": "did you mean eu?", "eu/r1": "did you mean eu?", "ue": "did you mean eu?", "us-east": "did you mean us?",
			"asia": "its datacenters are eu, us", "eu": "",
		} {
			r := c.run(t, "get", "k", "--datacenter", name)
			if r.code != cmdenv.ExitOK || r.out != "v" || !strings.Contains(r.stderr, want) || want == "" && r.stderr != "" {
				t.Errorf("--datacenter %s: got %+v, want %q", name, r, want)
			}
		}
	})
}

func TestDoctorNodeWarnsAboutTinySizes(t *testing.T) {
	c := cli{environ: []string{"STARLING_DISK_RESERVE=10"}}
	r := c.run(t, "doctor", "node", "-o", "json", "--dir", t.TempDir(), "--client-addr", "127.0.0.1:0",
		"--peer-addr", "127.0.0.1:0", "--gossip-addr", "127.0.0.1:0", "--http-addr", "127.0.0.1:0")
	if r.code != cmdenv.ExitOK || !strings.Contains(r.stderr, "did you mean 10GiB?") || strings.Contains(r.out, "GiB") {
		t.Errorf("got %+v", r)
	}
}
