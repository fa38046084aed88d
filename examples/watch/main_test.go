package main

import (
	"bufio"
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/client/clienttest"
	"github.com/starling-db/starling/test/long"
)

// The program reports a bucket's existing items, and then follows later writes and deletes.
func TestProgram(t *testing.T) {
	long.Test(t)
	cluster := clienttest.Start(t, clienttest.Options{Archive: true})
	c := cluster.Client()
	if _, _, err := c.CreateBucket(t.Context(), client.Bucket{Name: "carts"}); err != nil {
		t.Fatal(err)
	}
	set := func(cart string) {
		t.Helper()
		if _, err := c.Set(t.Context(), "carts", client.NewKey(cart, ""), []byte("2 apples")); err != nil {
			t.Fatal(err)
		}
	}
	set("cart:1")
	set("cart:2")
	// A put without a context adds a sibling. The program must still count that cart.
	if _, err := c.Put(t.Context(), "carts", client.NewKey("cart:2", ""), []byte("1 pear")); err != nil {
		t.Fatal(err)
	}

	program := exec.Command(build(t, cluster.Addrs()[0]))
	program.Stderr = os.Stderr
	out, err := program.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := program.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = program.Process.Kill() // the program runs until it is killed
		_ = program.Wait()
	})
	lines := bufio.NewScanner(out)
	waitForLine := func(want string) {
		t.Helper()
		for lines.Scan() {
			if lines.Text() == want {
				return
			}
		}
		t.Fatalf("the program ended without %q: %v", want, lines.Err())
	}
	if !lines.Scan() || lines.Text() != "2 carts" {
		t.Fatalf("the program starts with %q, want 2 carts: %v", lines.Text(), lines.Err())
	}
	set("cart:3")
	waitForLine("3 carts")
	for _, cart := range []string{"cart:1", "cart:2"} {
		if _, err := c.Delete(t.Context(), "carts", client.NewKey(cart, "")); err != nil {
			t.Fatal(err)
		}
	}
	waitForLine("1 carts")
}

// build builds the program with the address of a node, and returns the path of the binary.
func build(t *testing.T, addr string) string {
	t.Helper()
	const defaultAddr = "127.0.0.1:7400"
	text, err := os.ReadFile("main.go")
	if err != nil {
		t.Fatal(err)
	}
	if strings.Count(string(text), defaultAddr) != 1 {
		t.Fatalf("want %s once in:\n%s", defaultAddr, text)
	}
	original, err := filepath.Abs("main.go")
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	replacement, overlay, binary := filepath.Join(dir, "main.go"), filepath.Join(dir, "overlay.json"), filepath.Join(dir, "watch")
	list, err := json.Marshal(map[string]map[string]string{"Replace": {original: replacement}})
	if err != nil {
		t.Fatal(err)
	}
	for path, b := range map[string][]byte{
		replacement: []byte(strings.Replace(string(text), defaultAddr, addr, 1)), overlay: list,
	} {
		if err := os.WriteFile(path, b, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	cmd := exec.Command("go", "build", "-overlay", overlay, "-o", binary, ".")
	cmd.Env = append(os.Environ(), "CGO_ENABLED=0") // share the build cache with other tests
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	return binary
}
