package setupcmd

import (
	"os"
	"slices"
	"strings"
)

// toClear returns the machines whose directories must start empty: those that the run forgets, and the new ones,
// because release 0.8 left the directory of a forgotten machine behind.
func toClear(old, p plan, forget []string) (cleared []string) {
	for _, name := range names(old.Machines) {
		if slices.Contains(forget, name) || slices.Contains(forget, everyMachine) {
			cleared = append(cleared, name)
		}
	}
	for _, name := range names(p.Machines) {
		if old.Version != 0 && !slices.Contains(names(old.Machines), name) {
			cleared = append(cleared, name)
		}
	}
	return cleared
}

// clearMachine deletes what setup has written for a machine, so that a successor with its name gets neither its key,
// nor the names in its certificate, nor its settings. It moves the operator's own files to the admin directory.
func (d directory) clearMachine(name string) error {
	for _, file := range []string{settingsFile, timersFile, dropInFile} {
		text, err := readIfExists(d.path(name, file))
		if err == nil && isUnedited(text) {
			err = os.Remove(d.path(name, file))
		}
		if err != nil {
			return err
		}
	}
	own := append([]string{installScript, settingsFile + ".new", timersFile + ".new", dropInFile + ".new", certsDir}, sharedFileNames...)
	for _, file := range own {
		if err := os.RemoveAll(d.path(name, file)); err != nil {
			return err
		}
	}
	if removeIfExists(d.path(name)) == nil {
		return nil
	}
	kept, err := os.MkdirTemp(d.path(adminDir), "forgotten-")
	if err != nil {
		return err
	}
	d.env.Notef("Moved the files that you have edited or added in %s to %s.", d.path(name), kept)
	return os.Rename(d.path(name), kept+string(os.PathSeparator)+name)
}

// isUnedited reports whether a file of settings is as setup has written it.
func isUnedited(file []byte) bool {
	_, body, _ := strings.Cut(string(file), "\n")
	return string(file) == withChecksum(body)
}
