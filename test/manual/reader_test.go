//go:build unix

package manual

import (
	"encoding/pem"
	"fmt"
	"io"
	"log"
	"net/http/httptest"
	"net/netip"
	"os"
	"path"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/johannesboyne/gofakes3"
	"github.com/johannesboyne/gofakes3/backend/s3mem"

	"github.com/starling-db/starling/internal/tools/spawn"
	"github.com/starling-db/starling/test/proctest"
)

// readerFunctions are the shell functions with which a test prepares a situation.
const readerFunctions = `
# eventually COMMAND... repeats a command until it succeeds. A timeout reports the latest failure.
eventually() { local output; until output=$("$@" 2>&1); do echo "$output" >"$results/output"; sleep 1; done; }
# prints PATTERN COMMAND... succeeds if the command's output matches.
prints() { local output; output=$("${@:2}" 2>&1); echo "$output"; grep -qE "$1" <<<"$output"; }
# now prints a whole second that lies after the previous command and before the next one.
now() { sleep 1; date -u +%Y-%m-%dT%H:%M:%SZ; }
# archived BUCKET TIME waits until a bucket can be restored to a time.
archived() { eventually starling restore "$1" --at "$2" --to unused; }
`

// A reader follows a page in a terminal. Between the examples, the test prepares what the page assumes.
type reader struct {
	t       *testing.T
	page    string
	shell   *shell
	pending []example // those that have not run yet
	changes []string  // pairs of a text in the examples and its replacement
}

// follow calls prepare, which may run some of the examples, and then runs the others.
func follow(t *testing.T, page string, examples []example, prepare func(*reader)) {
	r := &reader{t: t, page: page, shell: startTerminal(t), pending: examples}
	r.shell.send(readerFunctions)
	prepare(r)
	r.runNext(len(r.pending))
	r.stopJobs()
}

// do runs commands of the test, which must succeed.
func (r *reader) do(commands string) {
	r.t.Helper()
	if output, err := r.shell.run(r.t, example{code: commands}); err != nil {
		r.t.Fatalf("%s\n%v\n%s", commands, err, output)
	}
}

// save writes a file in the terminal's directory.
func (r *reader) save(name, text string) {
	r.t.Helper()
	r.do(fmt.Sprintf("cat >%s <<'END_OF_FILE'\n%sEND_OF_FILE", name, text))
}

// replace changes texts in all later examples.
func (r *reader) replace(oldAndNew ...string) { r.changes = append(r.changes, oldAndNew...) }

// next returns the index of the first pending example that contains a text.
func (r *reader) next(text string) int {
	r.t.Helper()
	i := slices.IndexFunc(r.pending, func(e example) bool { return strings.Contains(e.code, text) })
	if i < 0 {
		r.t.Fatalf("%s has no further example with %q", r.page, text)
	}
	return i
}

// runThrough runs the examples up to and including the next one with a text. They must print the wanted texts.
func (r *reader) runThrough(text string, want ...string) {
	r.t.Helper()
	output := r.runNext(r.next(text) + 1)
	for _, w := range want {
		if !strings.Contains(output, w) {
			r.t.Errorf("%s: the output up to %q lacks %q:\n%s", r.page, text, w, output)
		}
	}
}

func (r *reader) runNext(n int) string {
	examples := r.pending[:n]
	r.pending = r.pending[n:]
	return runExamples(r.t, r.shell, r.page, examples, strings.NewReplacer(r.changes...))
}

// stopJobs ends the terminal's background jobs, so that none writes while the test deletes its directories.
func (r *reader) stopJobs() { r.do(`kill $(jobs -p) 2>/dev/null || true; wait`) }

// connect makes the commands and the default addresses refer to a node.
func (r *reader) connect(clientAddr, apiAddr string) {
	r.do("export STARLING_ADDR=" + clientAddr)
	r.replace("127.0.0.1:7400", clientAddr, "127.0.0.1:7404", apiAddr)
}

func (r *reader) startDev(flags ...string) {
	dev := proctest.StartDev(r.t, flags...)
	r.connect(dev.ClientAddr, dev.APIAddr)
}

// startNodes starts a cluster whose nodes are given as NAME or DATACENTER/NAME.
func (r *reader) startNodes(nodes string, flags ...string) *proctest.Cluster {
	names := strings.Fields(nodes)
	options := proctest.Options{Nodes: len(names), Args: append(flags, "--partitions", "16")}
	c, apis := proctest.StartWithAPI(r.t, options, func(i int, n *proctest.Node) {
		n.Name = path.Base(names[i])
		n.Args = append(n.Args, "--name", n.Name, "--zone", names[i])
	})
	c.WaitReady()
	r.connect(c.Node(0).Client, apis[0])
	return c
}

// startNewcomers starts nodes that wait to join a cluster.
func (r *reader) startNewcomers(c *proctest.Cluster, nodes string) {
	for node := range strings.FieldsSeq(nodes) {
		if err := c.NewExtraNode(path.Base(node), "--zone", node, "--bootstrap-expect", "0").Start(); err != nil {
			r.t.Fatal(err)
		}
	}
	for node := range strings.FieldsSeq(nodes) {
		r.do("eventually prints '^" + path.Base(node) + " .*not a member' starling status")
	}
}

// createArchive creates the archive $archive with the key archive.key, and returns the flags for its nodes.
func (r *reader) createArchive() []string {
	dir := r.t.TempDir()
	r.do(fmt.Sprintf(`archive='%s/archive'
starling backup init "$archive" --key '%[1]s/key' && ln -s '%[1]s/key' archive.key`, dir))
	return []string{"--archive", dir + "/archive", "--archive-key", dir + "/key"}
}

// startS3 starts a store with an empty bucket and a certificate that the terminal trusts, and returns its URL.
func (r *reader) startS3(bucket string) string {
	objects := s3mem.New()
	if err := objects.CreateBucket(bucket); err != nil {
		r.t.Fatal(err)
	}
	server := httptest.NewUnstartedServer(gofakes3.New(objects).Server())
	server.Config.ErrorLog = log.New(io.Discard, "", 0) // a command can exit during a spare connection's handshake
	server.StartTLS()
	r.t.Cleanup(server.Close)
	certificate := filepath.Join(r.t.TempDir(), "s3.crt")
	if err := os.WriteFile(certificate, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}), 0o600); err != nil {
		r.t.Fatal(err)
	}
	r.do("export SSL_CERT_FILE='" + certificate + "'")
	return server.URL
}

// ownNetwork is for a page that starts servers. It makes them background jobs, and replaces the page's network
// with loopback addresses that no other test uses, so that the default ports are free. The default host is $net.1.
func (r *reader) ownNetwork() {
	if runtime.GOOS != "linux" {
		r.t.Skip("the servers listen on several loopback addresses, which needs Linux")
	}
	reserved, err := spawn.FreeAddrs(1)
	if err != nil {
		r.t.Fatal(err)
	}
	port := netip.MustParseAddrPort(reserved[0]).Port()
	network := fmt.Sprintf("127.%d.%d", port/256, port%256)
	r.replace("10.0.0.", network+".")
	r.do("net=" + network + `
export STARLING_ADDR=$net.1:7400
starling() {
  [ "$1" = server ] || { command starling "$@"; return; }
  STARLING_HOST=$net.1 STARLING_PARTITIONS=16 STARLING_API_SHUTDOWN_DELAY=0s env starling "$@" >>server.log 2>&1 &
}
ready() { starling health --wait 1m "$@" || { tail server.log; false; }; }`)
}
