package bulkcmd

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
)

// An export with --force must delete the old state file at once. Otherwise, if the export is
// killed, --resume would use the previous export's position.
func TestExportDiscardsStaleState(t *testing.T) {
	path := filepath.Join(t.TempDir(), "out")
	f := &exportFlags{outputPath: path, statePath: path + exportStateSuffix, force: true}
	if err := (stateFile{path: f.statePath}).save(exportState{
		ResumeToken: []byte("old"), OutputOffset: 10,
	}); err != nil {
		t.Fatal(err)
	}
	out, err := openExport(new(cmdenv.Env), f, exportSource{cluster: "cluster"})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := os.Stat(f.statePath); !os.IsNotExist(err) {
		t.Errorf("the state file was not removed: %v", err)
	}
	if err := out.finish(true); err != nil {
		t.Fatal(err)
	}
}
