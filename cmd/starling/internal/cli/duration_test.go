package cli

import (
	"strings"
	"testing"
	"time"

	"github.com/spf13/pflag"

	"github.com/starling-db/starling/internal/encoding/timespan"
)

// Every duration flag in the command tree, including the server's settings, accepts days.
func TestDurationFlagsAcceptDays(t *testing.T) {
	checked := 0
	for _, cmd := range defaultCommandTree() {
		if help := helpText(cmd, false); strings.Contains(help, "(default 0s)") && !hasNodeConfigFlags(cmd.Flags()) {
			t.Errorf("%s: the help shows a zero default:\n%s", cmd.CommandPath(), help)
		}
		cmd.LocalFlags().VisitAll(func(f *pflag.Flag) {
			// Treat a flag of a custom type as a duration flag if it accepts "36h" but not
			// arbitrary text.
			if f.Value.Type() != "duration" && (f.Value.Set("36h") != nil || f.Value.Set("soon") == nil) {
				return
			}
			checked++
			for text, hours := range map[string]time.Duration{"7d": 168, "1d12h": 36, "2.5d": 60, "90m90m": 3} {
				err := f.Value.Set(text)
				if got, _ := timespan.Parse(f.Value.String()); err != nil || got != hours*time.Hour {
					t.Errorf("%s --%s %s = %v, %v", cmd.CommandPath(), f.Name, text, f.Value, err)
				}
			}
			if f.Value.Set("7") == nil {
				t.Errorf("%s --%s accepts a number without a unit", cmd.CommandPath(), f.Name)
			}
		})
	}
	if checked == 0 {
		t.Error("found no duration flags")
	}
}

// hasNodeConfigFlags reports whether flags include the settings of a node.
func hasNodeConfigFlags(flags *pflag.FlagSet) bool { return flags.Lookup("gossip-addr") != nil }
