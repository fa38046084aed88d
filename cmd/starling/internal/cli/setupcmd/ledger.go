package setupcmd

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"io/fs"
	"maps"
	"os"
	"slices"
	"strings"
)

// checksumLen is the number of hexadecimal digits in a checksum.
const checksumLen = 16

func checksum(content []byte) string {
	sum := sha256.Sum256(content)
	return hex.EncodeToString(sum[:])[:checksumLen]
}

// ledger holds the checksum of every file that setup has handed out, as lines of the form "DIRECTORY CHECKSUM".
// An installer replaces only these files. Any other file is an operator's edit, or comes from a later state of the
// admin directory than this one.
type ledger map[string]bool

func (l ledger) has(dir string, content []byte) bool { return l[dir+" "+checksum(content)] }

// checksums returns the sorted checksums of the directories' files.
func (l ledger) checksums(dirs ...string) (all []string) {
	for line := range l {
		if dir, sum, _ := strings.Cut(line, " "); slices.Contains(dirs, dir) {
			all = append(all, sum)
		}
	}
	slices.Sort(all)
	return slices.Compact(all)
}

func (d directory) loadLedger() (ledger, error) {
	text, err := readIfExists(d.path(adminDir, ledgerFile))
	l := ledger{}
	for line := range strings.Lines(string(text)) {
		// The checksums become part of a script.
		dir, sum, _ := strings.Cut(strings.TrimSpace(line), " ")
		if _, err := hex.DecodeString(sum); err == nil && len(sum) == checksumLen {
			l[dir+" "+sum] = true
		}
	}
	return l, err
}

// record adds the plan's present files to the ledger, and saves it.
func (d directory) record(l ledger, p plan) error {
	add := func(dir, name string) error {
		content, err := readIfExists(d.path(dir, name))
		if content != nil {
			l[dir+" "+checksum(content)] = true
		}
		return err
	}
	for _, name := range sharedFileNames {
		if err := add(adminDir, name); err != nil {
			return err
		}
	}
	for _, m := range p.Machines {
		err := fs.WalkDir(os.DirFS(d.path(m.Name)), ".", func(name string, e fs.DirEntry, err error) error {
			if err != nil || e.IsDir() || name == installScript {
				return err
			}
			return add(m.Name, name)
		})
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return writeFile(d.path(adminDir, ledgerFile), []byte(strings.Join(slices.Sorted(maps.Keys(l)), "\n")+"\n"), secretMode)
}
