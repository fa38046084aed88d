package bulkcmd

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"

	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
)

// maxStateFileBytes is the maximum size of a state file, in bytes.
const maxStateFileBytes = 1 << 20

// stateFile stores the progress of an import or export, so that it can resume after an
// interruption.
type stateFile struct{ path string }

// load reads the state into v. found is false if the file does not exist.
func (s stateFile) load(v any) (found bool, err error) {
	info, err := os.Stat(s.path)
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	if info.Size() > maxStateFileBytes {
		return false, fmt.Errorf("%s is too large to be a starling state file (%d bytes)", s.path, info.Size())
	}
	b, err := os.ReadFile(s.path)
	if err != nil {
		return false, err
	}
	if err := json.Unmarshal(b, v); err != nil {
		return false, fmt.Errorf("%s is not a valid starling state file (remove it to start over): %w", s.path, err)
	}
	return true, nil
}

// save atomically replaces the state.
func (s stateFile) save(v any) error {
	b, err := json.MarshalIndent(v, "", "  ")
	if err != nil {
		return err
	}
	return cmdenv.WriteFile(s.path, append(b, '\n'), 0o600)
}

// remove deletes the state file if it exists.
func (s stateFile) remove() error {
	err := os.Remove(s.path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}
