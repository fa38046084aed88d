package bulkcmd

import (
	"bufio"
	"errors"
	"os"
	"path/filepath"
	"testing"
)

func TestFailedFlushKeepsExportCheckpoint(t *testing.T) {
	path := filepath.Join(t.TempDir(), "out")
	file, err := os.Create(path)
	if err != nil {
		t.Fatal(err)
	}
	o := &exportOutput{Writer: bufio.NewWriter(file), file: file, stateFile: stateFile{path + ".state"}}
	o.state.ResumeToken = []byte("durable")
	if err := errors.Join(o.saveCheckpoint(), o.WriteByte('x'), file.Close()); err != nil {
		t.Fatal(err)
	}
	o.state.ResumeToken, o.state.OutputOffset = []byte("buffered"), 1
	if o.finish(false) == nil {
		t.Fatal("flushing to a closed file succeeded")
	}
	var saved exportState
	if _, err := o.stateFile.load(&saved); err != nil || string(saved.ResumeToken) != "durable" {
		t.Errorf("the checkpoint is %+v, %v", saved, err)
	}
}
