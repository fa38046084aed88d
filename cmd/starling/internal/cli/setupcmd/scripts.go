package setupcmd

import (
	"bytes"
	_ "embed"
	"strings"
	"text/template"

	"github.com/starling-db/starling/internal/encoding/shellquote"
)

// The scripts are in sh, so that they do not depend on the release that a machine runs.
var (
	//go:embed install.sh.tmpl
	installTemplate string
	//go:embed update.sh.tmpl
	updateTemplate string
)

// writeScripts writes each machine's installer, and the script that runs them all.
func (d directory) writeScripts(p plan, written ledger) error {
	var machines []string
	for _, m := range p.Machines {
		err := writeScript(d.path(m.Name, installScript), installTemplate, map[string]any{
			"Name": m.Name, "ConfigDir": configDir, "DataDir": dataDir, "GossipPort": gossipPort,
			"ChecksumLen": checksumLen, "Known": strings.Join(written.checksums(adminDir, m.Name), "\n"),
		})
		if err != nil {
			return err
		}
		machines = append(machines, m.Name+" "+m.Host+" "+shellquote.Word(strings.TrimSuffix(m.addr(""), ":")))
	}
	return writeScript(d.path(adminDir, updateScript), updateTemplate, map[string]any{
		"Cluster": p.Cluster, "Machines": machines, "TransferDir": transferDir, "HTTPPort": httpPort,
	})
}

func writeScript(path, text string, values map[string]any) error {
	t, err := template.New("").Option("missingkey=error").Parse(text)
	if err != nil {
		return err
	}
	var script bytes.Buffer
	if err := t.Execute(&script, values); err != nil {
		return err
	}
	return writeFile(path, script.Bytes(), publicMode)
}
