package cli

import (
	"bytes"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/client/clienttest"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/test/long"
)

// randomBytes generates typical stored data: text, lines, JSON and arbitrary bytes.
func randomBytes(r *rand.Rand, maxLen int) []byte {
	b := make([]byte, r.IntN(maxLen+1))
	alphabet := []string{"abc \n", "\x00\xff\r\n\"\\", "{}[]:,\"1", "é\u2028😀\ufeff\ufffd"}[r.IntN(4)]
	for i := range b {
		if b[i] = alphabet[r.IntN(len(alphabet))]; r.IntN(10) == 0 {
			b[i] = byte(r.Uint32())
		}
	}
	return b
}

// Arbitrary keys and values survive get, and an export followed by an import, byte for byte.
func TestBytesRoundTrip(t *testing.T) {
	cluster := clienttest.Start(t, clienttest.Options{Nodes: 1})
	c := cli{environ: []string{"STARLING_ADDR=" + cluster.Addrs()[0]}}
	r := rand.New(rand.NewPCG(1, 2))
	type item struct{ key, sort, value string }
	items := map[string]item{}
	for len(items) < long.Rounds(1000) {
		i := item{
			strconv.Itoa(len(items)) + strings.ReplaceAll(string(randomBytes(r, 20)), "\x00", ""),
			string(randomBytes(r, 8)), string(randomBytes(r, 200)),
		}
		items[i.key] = i
		c.stdin = i.value
		c.mustRun(t, "set", "--sort", i.sort, "--", i.key, "-")
	}
	dump := filepath.Join(t.TempDir(), "dump")
	c.mustRun(t, "export", "default", "-o", "json", "--file", dump)
	c.mustRun(t, "import", "copy", dump)
	for _, i := range items {
		for _, bucket := range []string{"default", "copy"} {
			if got := c.mustRun(t, "get", "-b", bucket, "--sort", i.sort, "--", i.key); got != i.value {
				t.Fatalf("%s: %q/%q is %q, want %q", bucket, i.key, i.sort, got, i.value)
			}
		}
	}
}

// Siblings, TTLs and deleted items are the same after an import as before the export.
func TestItemsRoundTrip(t *testing.T) {
	cluster := clienttest.Start(t, clienttest.Options{Nodes: 1})
	c := cli{environ: []string{"STARLING_ADDR=" + cluster.Addrs()[0]}}
	c.mustRun(t, "put", "two", "a")
	c.mustRun(t, "put", "two", "b")
	c.mustRun(t, "put", "short", "soon gone", "--ttl", "1ms")
	c.mustRun(t, "put", "long", "stays", "--ttl", "24h")
	c.mustRun(t, "put", "gone", "x")
	c.mustRun(t, "delete", "gone")
	dump := c.mustRun(t, "export", "default", "-o", "json")
	c.mustRun(t, "bucket", "create", "copy", "--ttl", "1h")
	c.stdin = dump
	for range 2 {
		c.mustRun(t, "import", "copy", "-")
	}
	cl := cluster.Client()
	for key, want := range map[string]string{"two": "a b", "short": "", "long": "stays", "gone": ""} {
		from, err := cl.Get(t.Context(), "default", client.NewKey(key, ""))
		if err != nil {
			t.Fatal(err)
		}
		to, err := cl.Get(t.Context(), "copy", client.NewKey(key, ""))
		if err != nil {
			t.Fatal(err)
		}
		var got []string
		for i, v := range to.Versions {
			got = append(got, string(v.Value))
			if late := v.Expires.Sub(from.Versions[i].Expires).Abs(); late.Seconds() > 10 {
				t.Errorf("%s expires at %v, in the copy at %v", key, from.Versions[i].Expires, v.Expires)
			}
		}
		if strings.Join(got, " ") != want {
			t.Errorf("%s: %q, want %q", key, got, want)
		}
	}
}

// "set --file" and "get --file" must round-trip a value. A failed get must leave the output file
// unchanged.
func TestSetAndGetWithFileFlag(t *testing.T) {
	c := cli{environ: []string{"STARLING_ADDR=" + clienttest.Start(t, clienttest.Options{Nodes: 1}).Addrs()[0]}}
	dir := t.TempDir()
	from, to, link := filepath.Join(dir, "from"), filepath.Join(dir, "to"), filepath.Join(dir, "link")
	value := []byte("\x89PNG\r\n\x00\xff")
	if err := os.WriteFile(from, value, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(to, []byte("before"), 0o640); err != nil {
		t.Fatal(err)
	}
	if err := os.Symlink(to, link); err != nil {
		t.Skip("no symbolic links: ", err)
	}
	if r := c.run(t, "get", "photo", "--file", link); r.code != cmdenv.ExitNotFound {
		t.Errorf("exit %d: %s", r.code, r.stderr)
	}
	if got, err := os.ReadFile(to); err != nil || string(got) != "before" {
		t.Errorf("%q, %v", got, err)
	}
	c.mustRun(t, "set", "photo", "--file", from)
	c.mustRun(t, "get", "photo", "--file", link)
	info, err := os.Lstat(link)
	if err != nil || info.Mode()&os.ModeSymlink == 0 {
		t.Errorf("the link is %v, %v", info, err)
	}
	if got, err := os.ReadFile(to); err != nil || !bytes.Equal(got, value) {
		t.Errorf("%q, %v", got, err)
	}
	if info, err := os.Stat(to); err != nil || info.Mode().Perm() != 0o640 {
		t.Errorf("%v, %v", info, err)
	}
	if left, err := filepath.Glob(filepath.Join(dir, "*.part")); err != nil || len(left) > 0 {
		t.Errorf("%q are left, %v", left, err)
	}
}
