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

// TestEarlierSettingsStillLoad loads every setting of the previous release, from a file and from
// the environment.
func TestEarlierSettingsStillLoad(t *testing.T) {
	if *writeFlag != "" {
		if err := os.WriteFile(*writeFlag, []byte(listSettings()), 0o644); err != nil {
			t.Fatal(err)
		}
		return
	}
	checkGolden(t, "settings.txt", checkSettings)
}

func checkSettings(t *testing.T, golden string) {
	for old, name := range renamedSettings {
		if !strings.Contains(golden, "\n"+old+"=") {
			t.Errorf("the release has no setting %s: remove it from renamedSettings", old)
		}
		golden = strings.Replace(golden, "\n"+old+"=", "\n"+name+"=", 1)
	}
	var yaml strings.Builder
	var environ []string
	for line := range strings.Lines(golden) {
		name, value, _ := strings.Cut(strings.TrimSuffix(line, "\n"), "=")
		if name == "data-key" && value == "" { // an error since release 0.9
			continue
		}
		fmt.Fprintf(&yaml, "%s: %q\n", name, value)
		environ = append(environ, settingVariable(name)+"="+value)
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
		current := make(map[string]string)
		for _, s := range c.Text() {
			current[s[0]] = s[1]
		}
		for line := range strings.Lines(golden) {
			name, value, _ := strings.Cut(strings.TrimSuffix(line, "\n"), "=")
			if current[name] != value {
				t.Errorf("%s: %s is read as %q, want %q", source, name, current[name], value)
			}
		}
	}
}

// settingVariable returns the environment variable of a setting.
func settingVariable(name string) string {
	return "STARLING_" + strings.ToUpper(strings.ReplaceAll(name, "-", "_"))
}

// listSettings returns a name=value line for each node setting. The values cover every value syntax.
func listSettings() string {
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
