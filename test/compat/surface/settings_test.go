package surface

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/node/config"
)

// TestSettings loads every setting of the earlier releases, from a file and from the environment.
func TestSettings(t *testing.T) {
	if *write != "" {
		if err := os.WriteFile(*write, []byte(settings()), 0o644); err != nil {
			t.Fatal(err)
		}
		return
	}
	eachGolden(t, "settings.txt", checkSettings)
}

func checkSettings(t *testing.T, had string) {
	var yaml strings.Builder
	var environ []string
	for line := range strings.Lines(had) {
		name, value, _ := strings.Cut(strings.TrimSuffix(line, "\n"), "=")
		fmt.Fprintf(&yaml, "%s: %q\n", name, value)
		environ = append(environ, "STARLING_"+strings.ToUpper(strings.ReplaceAll(name, "-", "_"))+"="+value)
	}
	file := filepath.Join(t.TempDir(), "starling.yaml")
	if err := os.WriteFile(file, []byte(yaml.String()), 0o600); err != nil {
		t.Fatal(err)
	}
	for source, load := range map[string]func() (config.Config, error){
		"file":        func() (config.Config, error) { return config.Load(nil, nil, file) },
		"environment": func() (config.Config, error) { return config.Load(nil, environ, "") },
	} {
		c, err := load()
		if err != nil {
			t.Errorf("%s: %v", source, err)
			continue
		}
		now := make(map[string]string)
		for _, s := range c.Text() {
			now[s[0]] = s[1]
		}
		for line := range strings.Lines(had) {
			name, value, _ := strings.Cut(strings.TrimSuffix(line, "\n"), "=")
			if now[name] != value {
				t.Errorf("%s: %s is read as %q, want %q", source, name, now[name], value)
			}
		}
	}
}

// settings returns a name=value line for each node setting. The values cover every value syntax.
func settings() string {
	c := config.Default()
	c.Name, c.Zone, c.Join = "n1", "eu/rack1", []string{"10.0.0.1:7402", "10.0.0.2:7402"}
	c.BootstrapExpect, c.Pprof, c.LagWarn, c.LagAlarm = 3, true, 90*time.Minute, 36*time.Hour
	c.ClientAdvertise, c.PeerAdvertise, c.GossipAdvertise = "10.0.0.3", "10.0.0.3:7401", "10.0.0.3"
	var b strings.Builder
	for _, s := range c.Text() {
		fmt.Fprintf(&b, "%s=%s\n", s[0], s[1])
	}
	return b.String()
}
