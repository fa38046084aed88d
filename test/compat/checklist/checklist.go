//go:build unix

// Package checklist helps tests to follow the changelog's upgrade checklist as a user would: with the commands of its
// text, and beside applications that use the libraries of the previous release.
package checklist

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"

	"github.com/starling-db/starling/internal/tools/spawn"
	"github.com/starling-db/starling/test/compat/release"
	"github.com/starling-db/starling/test/proctest"
)

// codePattern captures a block of commands or a code span.
var codePattern = regexp.MustCompile("(?s)```sh\n(.*?)\n *```|`([^`]+)`")

// Command returns the first block or code span that contains marker, in a step of the checklist of the module at root.
func Command(t testing.TB, root string, step int, marker string) string {
	t.Helper()
	changelog, err := os.ReadFile(filepath.Join(root, "CHANGELOG.md"))
	if err != nil {
		t.Fatal(err)
	}
	// A step ends at the next line that is not indented.
	text := regexp.MustCompile(fmt.Sprintf(`(?s)\n### Checklist .*?\n%d\. (.*?)\n\S`, step)).FindSubmatch(changelog)
	if text == nil {
		t.Fatalf("the changelog's checklist has no step %d", step)
	}
	for _, match := range codePattern.FindAllStringSubmatch(strings.ReplaceAll(string(text[1]), "\n   ", "\n"), -1) {
		if code := match[1] + match[2]; strings.Contains(code, marker) {
			return code
		}
	}
	t.Fatalf("step %d of the changelog's checklist has no command with %q", step, marker)
	return ""
}

// WithoutTLS turns a command that runs doctor into one that succeeds if only the check "access" fails, as the checklist
// predicts for a cluster without TLS.
func WithoutTLS(doctor string) string {
	return "report=$(" + doctor + `) || echo "$report"; [ "$(echo "$report" | awk '$1 == "fail" { print $2 }')" = access ]`
}

// applicationDir has the same application in each language.
const applicationDir = "test/compat/checklist/application"

// BuildRelease exports a release from the clone at root to the new directory sources. It builds the release's server
// at the path server, and the Go application with the release's library.
func BuildRelease(r release.Release, root, sources, server string) error {
	if err := r.ExportSources(root, sources, applicationDir); err != nil {
		return err
	}
	return errors.Join(proctest.Build(sources, "cmd/starling", server),
		proctest.Build(sources, applicationDir, filepath.Join(sources, applicationDir, "application")))
}

// CreateBuckets is a script that creates the buckets of the applications.
const CreateBuckets = "for policy in siblings lww linearizable; do starling bucket create app-$policy --conflict $policy; done"

// Applications describes the programs that use a cluster during its upgrade. Each writes, reads and deletes with
// its library's default options, and repeats no call.
type Applications struct {
	// Sources is the directory that BuildRelease has written.
	Sources string
	// Hosts are addresses without a port.
	Hosts []string
	// CertDir has ca.crt and the files of the user app. It is empty for a cluster without TLS.
	CertDir string
	// OnlyGo omits Python and JavaScript, which need the API port.
	OnlyGo bool
}

// Start returns once each application has completed its first calls. The function finish stops them, and lets them
// read all that they have written. The test fails if a call has failed, or if an acknowledged write is lost.
func (a Applications) Start(t *testing.T) (finish func()) {
	t.Helper()
	dir := filepath.Join(a.Sources, applicationDir)
	commands := [][]string{{dir + "/application"}, {"python3", dir + "/application.py"}, {"node", dir + "/application.js"}}
	if a.OnlyGo {
		commands = commands[:1]
	}
	var inputs []io.Closer
	var group sync.WaitGroup
	finish = sync.OnceFunc(func() {
		for _, stdin := range inputs {
			_ = stdin.Close() // fails only if the application has exited, which is reported
		}
		group.Wait()
	})
	t.Cleanup(finish)
	for _, command := range commands {
		name := filepath.Base(command[len(command)-1])
		cmd := exec.Command(command[0], append(command[1:], strings.Join(a.Hosts, ","), a.CertDir)...)
		cmd.Env = []string{"PATH=" + os.Getenv("PATH"), "PYTHONPATH=" + a.Sources + "/clients/python/src"}
		var stderr bytes.Buffer
		cmd.Stderr = &stderr
		stdin, inErr := cmd.StdinPipe()
		stdout, outErr := cmd.StdoutPipe()
		if err := errors.Join(inErr, outErr, spawn.Start(cmd)); err != nil {
			t.Fatal(err)
		}
		inputs = append(inputs, stdin)
		lines := bufio.NewScanner(stdout)
		isReady := lines.Scan()
		group.Go(func() {
			for lines.Scan() {
				t.Logf("%s: %s", name, lines.Text())
			}
			if err := cmd.Wait(); err != nil {
				t.Errorf("%s: %v\n%s", name, err, &stderr)
			}
		})
		if !isReady {
			t.Fatalf("%s did not start", name)
		}
	}
	return finish
}
