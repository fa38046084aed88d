//go:build unix

package compat

import (
	"bytes"
	"crypto/rand"
	"encoding/base64"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/history"
	"github.com/starling-db/starling/internal/backup/store"
	"github.com/starling-db/starling/test/compat/release"
	"github.com/starling-db/starling/test/long"
	"github.com/starling-db/starling/test/proctest"
)

// valueSizes maps each bucket of TestUploadsEarlierSpool to its value size in bytes.
var valueSizes = map[string]int{"large": 20_000, "medium": 5000, "small": 100}

// TestUploadsEarlierSpool checks that an upgraded node uploads the log segments that release 0.2 left in its
// spool directory, and continues that release's archive.
func TestUploadsEarlierSpool(t *testing.T) {
	long.Test(t)
	earlier := earlierRelease(t, release.Second).starling
	current, err := proctest.Binary()
	must(t, err)
	args := newArchive(t, earlier)
	c := proctest.New(t, proctest.Options{Name: "spool", Nodes: 1, Binary: earlier, Args: args})
	n := &archivingNode{t: t, c: c, archiveDir: args[1], keyFile: args[3], want: make(map[string]map[string][]byte)}
	for bucket := range valueSizes {
		n.run(earlier, "bucket", "create", bucket)
		n.want[bucket] = make(map[string][]byte)
	}
	n.write("before") // only the full backup has these items
	enableBackups(t, c, earlier)
	c.Within(2*proctest.WaitTimeout, "a full backup exists", func() bool { return len(n.archiveObjects("base")) > 0 })

	n.restartWithBinary(current)
	n.checkRestore(current, "-restored")
	n.run(current, "backup", "verify", n.archiveDir, "--key", n.keyFile, "--data", "100%")
}

// archivingNode is a cluster of one node with an archive in a directory.
type archivingNode struct {
	t                   *testing.T
	c                   *proctest.Cluster
	archiveDir, keyFile string
	want                map[string]map[string][]byte // by bucket and key
	numWrites           int
}

func (n *archivingNode) must(err error) {
	n.t.Helper()
	if err != nil {
		n.t.Fatal(err)
	}
}

func (n *archivingNode) run(binary string, args ...string) {
	n.t.Helper()
	if got := runCommand(n.t, binary, n.c.Node(0).Client, args...); got.code != 0 {
		n.t.Fatalf("%s %q: exit %d: %s%s", binary, args, got.code, got.stdout, got.stderr)
	}
}

func (n *archivingNode) glob(elements ...string) []string {
	names, err := filepath.Glob(filepath.Join(elements...))
	n.must(err)
	return names
}

func (n *archivingNode) archiveObjects(kind string) []string {
	return n.glob(n.archiveDir, "*", kind, "*", "*", "[0-9]*")
}

func (n *archivingNode) spoolFiles(suffix string) []string {
	return n.glob(n.c.Node(0).Dir, "spool", "*"+suffix)
}

// write adds an item to each bucket. It uses the CLI of the node's release, because the current client refuses 0.2.
func (n *archivingNode) write(prefix string) {
	n.numWrites++
	key := fmt.Sprintf("%s-%05d", prefix, n.numWrites)
	for bucket, size := range valueSizes {
		random := make([]byte, size)
		_, _ = rand.Read(random) // never fails
		value := base64.StdEncoding.EncodeToString(random)[:size]
		n.run(n.c.Node(0).Process.Binary, "put", key, value, "-b", bucket)
		n.want[bucket][key] = []byte(value)
	}
}

// spoolBacklog makes the archive unreachable, and writes until the spool holds the given number of
// pending log segments. The returned function makes the archive reachable again.
func (n *archivingNode) spoolBacklog(segments int) (reconnect func()) {
	movedDir := filepath.Join(n.t.TempDir(), "away")
	n.must(errors.Join(os.Rename(n.archiveDir, movedDir), os.WriteFile(n.archiveDir, nil, 0o600)))
	n.c.Within(2*proctest.WaitTimeout, "log segments wait in the spool", func() bool {
		n.write("logged")
		return len(n.spoolFiles(".slice")) >= segments
	})
	return func() { n.must(errors.Join(os.Remove(n.archiveDir), os.Rename(movedDir, n.archiveDir))) }
}

// awaitUpload waits until the archive has every write.
func (n *archivingNode) awaitUpload() {
	now := time.Now()
	n.c.Within(2*proctest.WaitTimeout, "the archive is up to date", func() bool {
		// Keep writing, because an idle node advances the archive's restorable time only once a
		// minute.
		_, err := n.c.Client().Put(n.t.Context(), "default", client.NewKey(rand.Text(), ""), nil)
		n.must(err)
		h, err := history.Read(n.t.Context(), n.archiveStore(), n.archiveKey())
		n.must(err)
		return h.Frontier.Time().After(now)
	})
}

func (n *archivingNode) archiveKey() archive.Key {
	text, err := os.ReadFile(n.keyFile)
	n.must(err)
	key, err := archive.ParseKey(text)
	n.must(err)
	return key
}

// archiveStore returns the cluster's folder of the archive.
func (n *archivingNode) archiveStore() *store.Store {
	s, err := store.Open(n.archiveDir, store.Options{})
	n.must(err)
	return s.Sub(filepath.Base(filepath.Dir(n.glob(n.archiveDir, "*", "log")[0])))
}

// restartWithBinary restarts the node with another binary while log segments wait in its spool.
func (n *archivingNode) restartWithBinary(binary string) {
	reconnect := n.spoolBacklog(3)
	n.c.Terminate(proctest.WaitTimeout, 0)
	reconnect()
	waiting := n.spoolFiles(".slice")
	n.c.Node(0).Process.Binary = binary
	n.c.Restart(0)
	n.c.WaitReady()
	n.awaitUpload()
	for _, name := range waiting {
		if _, err := os.Stat(strings.TrimSuffix(name, ".slice") + ".done"); err != nil {
			n.t.Errorf("%s did not upload a spooled log segment: %v", binary, err)
		}
	}
}

// checkRestore restores each bucket under a new name, and checks its items.
func (n *archivingNode) checkRestore(binary, suffix string) {
	for bucket, items := range n.want {
		n.run(binary, "restore", bucket, "--at", "latest", "--to", bucket+suffix, "--apply")
		cl := n.c.Client()
		for key, value := range items {
			got, err := cl.Get(n.t.Context(), bucket+suffix, client.NewKey(key, ""))
			if err != nil || len(got.Versions) != 1 || !bytes.Equal(got.Versions[0].Value, value) {
				n.t.Fatalf("%s%s, item %s: %d versions, %v", bucket, suffix, key, len(got.Versions), err)
			}
		}
	}
}
