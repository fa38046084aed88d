package cli

import (
	"archive/zip"
	"bytes"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node/config"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
	"github.com/starling-db/starling/test/long"
)

// TestBundle checks that a debug bundle leaks no item keys, values, passwords, tokens or private
// keys. To get item keys into the logs, it corrupts a record and makes every request count as slow.
func TestBundle(t *testing.T) {
	long.Test(t)
	dir := t.TempDir()
	certs, token := filepath.Join(dir, "certs"), filepath.Join(dir, "token")
	cli{}.mustRun(t, "cert", "init", "--dir", certs, "--cluster", "acme")
	settings := config.Default()
	settings.Name, settings.Cluster, settings.Dir, settings.BootstrapExpect, settings.Pprof = "a.b",
		"acme", filepath.Join(dir, "data"), 1, true
	settings.Certs, settings.SlowRequest, settings.LogLevel = certs, 1, slog.LevelDebug
	for _, addr := range []*string{&settings.ClientAddr, &settings.PeerAddr, &settings.GossipAddr, &settings.HTTPAddr} {
		*addr = "127.0.0.1:0"
	}
	const key, value, password = "planted-key", "planted-value", "planted-password"
	admin := cli{environ: []string{"STARLING_CERT_DIR=" + certs}}
	n, stop := startNode(t, settings)
	admin.mustRun(t, "health", "--http-addr", n.HTTP, "--wait", "1m")
	admin.mustRun(t, "set", key, value, "--addr", n.Client)
	_, id, _ := strings.Cut(admin.mustRun(t, "bucket", "list", "-o", "json", "--addr", n.Client), `"id":"`)
	bucket, err := strconv.ParseUint(id[:16], 16, 64)
	if err != nil {
		t.Fatal(err)
	}
	stop()
	corruptStoredItem(t, settings.Dir, storage.Key{
		Bucket: bucket, Token: uint64(ring.TokenOf(bucket, []byte(key))), Partition: []byte(key),
	})
	n, _ = startNode(t, settings)
	admin.environ = append(admin.environ, "STARLING_ADDR="+n.Client)
	admin.mustRun(t, "health", "--http-addr", n.HTTP, "--wait", "1m")
	admin.stdin = password + "\n"
	admin.mustRun(t, "user", "password", "ann")
	admin.mustRun(t, "user", "grant", "ann", "view", "operate", "admin")
	tokenResult := admin.run(t, "user", "token", "ann")
	// Retry until the node has created its first token signing keys.
	for began := time.Now(); tokenResult.code != cmdenv.ExitOK &&
		time.Since(began) < time.Minute; time.Sleep(20 * time.Millisecond) {
		tokenResult = admin.run(t, "user", "token", "ann")
	}
	secret := tokenResult.out
	if err := os.WriteFile(token, []byte(secret), 0o600); err != nil {
		t.Fatal(err)
	}
	if r := admin.run(t, "get", key); r.code == cmdenv.ExitOK {
		t.Fatal("the record is not damaged")
	}
	admin.mustRun(t, "set", "planted-other", value)
	admin.environ = append(admin.environ, "STARLING_TOKEN_FILE="+token)

	path := filepath.Join(dir, "starling.zip")
	var files map[string]string
	for began := time.Now(); ; time.Sleep(20 * time.Millisecond) { // until the log names the key
		_ = os.Remove(path)
		if r := admin.run(t, "debug", "bundle", path, "--profiles"); r.code != cmdenv.ExitOK ||
			!strings.Contains(r.stderr, "and 1 of its nodes") {
			t.Fatalf("exit %d: %s", r.code, r.stderr)
		}
		if files = readZip(t, path); strings.Contains(fileBySuffix(files, "log.txt"), "quarantined a corrupt record") {
			break
		}
		if time.Since(began) > time.Minute {
			t.Fatalf("the log does not mention the damaged record: %s", fileBySuffix(files, "log.txt"))
		}
	}
	for name, has := range map[string]string{
		"status.json": `"a.b"`, "doctor.json": `"check":"backups"`, "ring.json": `"epoch"`,
		"buckets.json": `"default"`, "hints.json": "[]", "backups.json": "archiving",
		"tasks.json": `"tasks"`, "slow.json": `"op":"put"`, "node.json": `"slow-request":"1ns"`,
		"log.txt":    "(redacted)",
		"readyz.txt": "ready", "metrics.txt": "starling_requests_total", "goroutines.txt": "goroutine profile",
		"heap.pprof": "\x1f\x8b", "cpu.pprof": "\x1f\x8b",
	} {
		if !strings.Contains(fileBySuffix(files, name), has) {
			t.Errorf("no file %s has %q", name, has)
		}
	}
	secrets := []string{strings.TrimSpace(secret), hexEncode("planted")}
	for _, shift := range []string{"", "x", "xx"} { // all three base64 alignments
		text := base64.StdEncoding.EncodeToString([]byte(shift + "planted"))
		secrets = append(secrets, text[4:len(text)-4])
	}
	keys, err := filepath.Glob(filepath.Join(certs, "*.key"))
	if err != nil || len(keys) < 2 {
		t.Fatal(keys, err)
	}
	for _, name := range keys {
		pem, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		secrets = append(secrets, strings.Split(string(pem), "\n")[1])
	}
	for file, text := range files {
		for _, secret := range append(secrets, "planted") {
			if strings.Contains(text, secret) || strings.Contains(file, "..") || file == "missing.txt" {
				t.Errorf("%s has %q: %.2000s", file, secret, text)
			}
		}
	}
	before, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if r := admin.run(t, "debug", "bundle", path); r.code != cmdenv.ExitUsage ||
		!strings.Contains(r.stderr, "does not exist yet") {
		t.Errorf("with an existing output file: exit %d: %s", r.code, r.stderr)
	}
	if after, err := os.ReadFile(path); err != nil || !bytes.Equal(before, after) {
		t.Errorf("the existing file was modified: %v", err)
	}
}

func hexEncode(text string) string { return fmt.Sprintf("%x", text) }

// corruptStoredItem flips a bit of an item on the disk of a node that is stopped.
func corruptStoredItem(t *testing.T, dir string, k storage.Key) {
	t.Helper()
	s, err := storage.Open(storage.Options{Dir: dir})
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(s.FaultInjector().InjectCorruption(t.Context(), k), s.Close()); err != nil {
		t.Fatal(err)
	}
}

// fileBySuffix returns the content of the bundle file whose name has the given suffix.
func fileBySuffix(files map[string]string, name string) string {
	for file, text := range files {
		if strings.HasSuffix(file, name) {
			return text
		}
	}
	return ""
}

// TestAnonymousBundle checks that the bundle of a cluster lists its dead node, and contains no
// node's name or address.
func TestAnonymousBundle(t *testing.T) {
	dir := t.TempDir()
	useArchive := (&scenario{dir: dir}).withArchive(t)
	c := testcluster.New(t, testcluster.Options{Nodes: 3, Configure: func(i int, cfg *config.Config) {
		cfg.Zone = []string{"frankfurt/r1", "frankfurt/r2", "paris/r3"}[i]
		useArchive(cfg)
	}})
	cmd := cli{environ: []string{"STARLING_ADDR=" + c.ClientAddr(0)}}
	cmd.mustRun(t, "bucket", "create", "orders-of-acme")
	cmd.mustRun(t, "set", "k", "v", "--bucket", "orders-of-acme")
	c.Crash(2)
	path := filepath.Join(t.TempDir(), "starling.zip")
	if r := cmd.run(t, "debug", "bundle", path, "--anonymous"); r.code != cmdenv.ExitOK ||
		!strings.Contains(r.stderr, "and 2 of its nodes") {
		t.Fatalf("exit %d: %s", r.code, r.stderr)
	}
	files := readZip(t, path)
	if missing := files["missing.txt"]; !strings.Contains(missing, "node-3, readyz.txt: ") {
		t.Errorf("missing: %s", missing)
	}
	if files["nodes/node-1/node.json"] == "" || files["nodes/node-2/log.txt"] == "" ||
		!strings.Contains(files["buckets.json"], "bucket-1") {
		t.Errorf("%q", slices.Sorted(maps.Keys(files)))
	}
	names := []string{"frankfurt", "paris", "acme", "127.0.0.1", "10.0.0.", dir[1:], c.Name(0), c.Name(1), c.Name(2)}
	for file, text := range files {
		if strings.HasSuffix(file, ".json") && !json.Valid([]byte(text)) {
			t.Errorf("%s is no longer valid JSON: %s", file, text)
		}
		for _, name := range names {
			if found := regexp.MustCompile(`.{0,80}\b` + regexp.QuoteMeta(name) + `.{0,40}`).FindString(text); found != "" {
				t.Errorf("%s names %s: %s", file, name, found)
			}
		}
	}
	if r := cmd.run(t, "debug", "bundle", path+"2", "--anonymous", "--profiles"); r.code != cmdenv.ExitUsage {
		t.Errorf("with profiles: exit %d: %s", r.code, r.stderr)
	}
}

// TestAdvertisedHTTPAddress checks that a node advertises a specific host for an HTTP port that
// listens on all interfaces.
func TestAdvertisedHTTPAddress(t *testing.T) {
	c := config.Default()
	c.Name, c.Dir, c.BootstrapExpect = "a", t.TempDir(), 1
	c.ClientAddr, c.PeerAddr, c.GossipAddr, c.HTTPAddr = "127.0.0.1:0", "127.0.0.1:0", "127.0.0.1:0", ":0"
	n, _ := startNode(t, c)
	cli{}.mustRun(t, "health", "--addr", n.Client, "--wait", "1m")
	want := `"http_addr":"127.0.0.1` + n.HTTP[strings.LastIndex(n.HTTP, ":"):] + `"`
	if got := (cli{}).mustRun(t, "status", "-o", "json", "--addr", n.Client); !strings.Contains(got, want) {
		t.Errorf("want %s in %s", want, got)
	}
}

// TestBundleOmitsNodeAtWrongAddress checks that if two nodes advertise the same HTTP address, the
// bundle does not store one node's diagnostics under the other's name.
func TestBundleOmitsNodeAtWrongAddress(t *testing.T) {
	var shared string
	c := testcluster.New(t, testcluster.Options{Nodes: 2, Configure: func(i int, cfg *config.Config) {
		if i == 0 {
			shared = cfg.HTTPAddr
		}
		cfg.HTTPAdvertise = shared
	}})
	path := filepath.Join(t.TempDir(), "starling.zip")
	cli{}.mustRun(t, "debug", "bundle", path, "--addr", c.ClientAddr(0))
	files := readZip(t, path)
	for file := range files {
		if strings.HasPrefix(file, "nodes/"+c.Name(1)) {
			t.Errorf("the bundle contains %s", file)
		}
	}
	if files["nodes/"+c.Name(0)+"/log.txt"] == "" || !strings.Contains(files["missing.txt"], "did not identify itself") {
		t.Errorf("files: %q; missing.txt: %s", slices.Sorted(maps.Keys(files)), files["missing.txt"])
	}
}

func readZip(t *testing.T, path string) map[string]string {
	t.Helper()
	r, err := zip.OpenReader(path)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = r.Close() }()
	files := map[string]string{}
	for _, f := range r.File {
		in, err := f.Open()
		if err != nil {
			t.Fatal(err)
		}
		text, err := io.ReadAll(in)
		if err != nil {
			t.Fatal(err)
		}
		files[f.Name] = string(text)
	}
	return files
}
