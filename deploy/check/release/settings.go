package main

import (
	"bytes"
	"fmt"
	"strings"

	"github.com/spf13/pflag"

	"github.com/starling-db/starling/node/config"
)

// packagedOverrides lists the settings that the packaged configuration file overrides.
var packagedOverrides = map[string]string{"dir": "/var/lib/starling"}

// generateConfigFile generates the configuration file. It describes every setting, and comments out those
// that have their default value.
func generateConfigFile() []byte {
	var file bytes.Buffer
	file.WriteString(`# Configuration of this Starling node. Commented-out settings show their default values.
# Restart the node after you edit this file. If a setting is invalid, the node does not start
# and logs the reason. To read the log, run: journalctl -u starling
`)
	flags := pflag.NewFlagSet("", pflag.ContinueOnError)
	flags.SortFlags = false
	config.AddFlags(flags)
	flags.VisitAll(func(f *pflag.Flag) {
		fmt.Fprintf(&file, "\n# %s\n", strings.ReplaceAll(f.Usage, "--", ""))
		if value, ok := packagedOverrides[f.Name]; ok {
			fmt.Fprintf(&file, "%s: %s\n", f.Name, value)
		} else {
			fmt.Fprintln(&file, strings.TrimRight("#"+f.Name+": "+f.DefValue, " "))
		}
	})
	return file.Bytes()
}
