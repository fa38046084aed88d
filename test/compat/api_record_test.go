//go:build unix

package compat

import (
	"encoding/json"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/test/compat/release"
	"github.com/starling-db/starling/test/proctest"
)

// snapshotFile holds the state of a stopped node after write.txt. Its keys protect nothing else.
const snapshotFile = "node.tar.gz"

// The contents of snapshotFile.
const (
	snapshotData       = "data"
	snapshotArchive    = "archive"
	snapshotArchiveKey = "archive.key"
	snapshotCerts      = "certs"
	// snapshotVars holds the script's variables, the user's credentials and the time of the snapshot.
	snapshotVars = "vars.json"
)

// snapshotShards is the number of shards of the streams in snapshotFile, from release 0.5. It differs from
// the default.
const snapshotShards = 3

// snapshotZone returns the zone of the node in the release's snapshotFile.
func snapshotZone(r release.Release) string {
	if r.HasPlacements {
		return "eu/a"
	}
	return "default"
}

// setBucketDefaults sets the defaults that the scripts expect. The API port has no route for them.
func setBucketDefaults(t *testing.T, r release.Release, c *client.Client) {
	if r.HasPlacements {
		defaults := client.BucketDefaults{Datacenters: client.Datacenters{"eu": 1}, R: client.LocalQuorum}
		must(t, c.SetBucketDefaults(t.Context(), defaults))
	}
}

// recordAPI runs the API scripts against the binary of r. It writes their transcripts and
// snapshotFile to the release's testdata.
func recordAPI(t *testing.T, r release.Release) {
	dir := t.TempDir()
	c, addr := startRecordedNode(t, r, dir)
	s := &apiSession{t: t, client: &http.Client{}, url: "http://" + addr, vars: map[string]string{}}
	record := func(script string) {
		must(t, os.WriteFile(transcriptFile(r, script), []byte(s.runScript(r, script)), 0o644))
	}
	createUsers(t, r, c.Node(0).Client, dir, s.vars)
	setBucketDefaults(t, r, c.Client())
	record("write")
	record("read")
	awaitRestorable(t, c)

	c.Terminate(proctest.WaitTimeout, 0)
	s.vars["stopped"] = time.Now().Format(time.RFC3339)
	vars, err := json.Marshal(s.vars)
	must(t, err)
	must(t, os.WriteFile(filepath.Join(dir, snapshotVars), vars, 0o600))
	must(t, os.RemoveAll(filepath.Join(dir, snapshotData, "ballast")))
	must(t, release.Pack(dir, r.Testdata(snapshotFile)))

	c.Restart(0)
	c.WaitReady()
	record("update")
}

// startRecordedNode starts a node whose data, archive and certificates are in dir.
func startRecordedNode(t *testing.T, r release.Release, dir string) (_ *proctest.Cluster, apiAddr string) {
	binary := earlierRelease(t, r).starling
	certs := filepath.Join(dir, snapshotCerts)
	archive := filepath.Join(dir, snapshotArchive)
	key := filepath.Join(dir, snapshotArchiveKey)
	for _, args := range [][]string{
		{"cert", "init", "--cluster", "test", "--dir", certs},
		{"backup", "init", archive, "--key", key},
	} {
		if got := runCommand(t, binary, "", args...); got.code != 0 {
			t.Fatal(got.stderr)
		}
	}
	args := []string{
		"--dir", filepath.Join(dir, snapshotData), "--partitions", "16", "--certs", certs, "--client-tls", "accept",
		"--archive", archive, "--archive-key", key, "--zone", snapshotZone(r),
	}
	if r.HasQuotas {
		args = append(args, "--stream-shards", strconv.Itoa(snapshotShards))
	}
	c, addrs := proctest.StartWithAPI(t, proctest.Options{Name: "test", Nodes: 1, Binary: binary, Args: args})
	c.WaitReady()
	enableBackups(t, c, binary)
	return c, addrs[0]
}

// awaitRestorable waits until the whole cluster can be restored with all writes so far.
func awaitRestorable(t *testing.T, c *proctest.Cluster) {
	cl := c.Client()
	now := time.Now()
	c.Within(2*proctest.WaitTimeout, "the archive has all writes", func() bool {
		time.Sleep(time.Second)
		// An idle node advances the archive's restorable time only once a minute.
		_, err := cl.Put(t.Context(), "last", client.NewKey("tick", ""), nil)
		must(t, err)
		plan, err := cl.RestoreBucket(t.Context(), client.RestoreRequest{Bucket: "default", To: "copy"})
		return err == nil && plan.At.After(now)
	})
}
