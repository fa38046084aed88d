package data

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/storage"
	"github.com/starling-db/starling/test/compat/release"
)

var rewrite = flag.Bool("rewrite", false, "regenerate testdata with the earlier releases")

// opened is when the data is opened, as the nodes see it: years later, and the same day on whatever machine.
var opened = written.AddDate(3, 0, 0)

// unpacked returns a new directory with the data that a release wrote.
func unpacked(t *testing.T, r release.Release) string {
	t.Helper()
	dir := t.TempDir()
	if err := unpack(r.Testdata("nodes.tar.gz"), dir); err != nil {
		t.Fatal(err)
	}
	return dir
}

// TestData opens the directories of each release: first the stores alone, then a cluster on them.
func TestData(t *testing.T) { release.Each(t, openData) }

func openData(t *testing.T, r release.Release) {
	if *rewrite {
		r.Write(t, "../../..", "data", "TestWrite", r.Testdata(""))
	}
	dir := unpacked(t, r)
	records, err := list(dir)
	if err != nil {
		t.Fatal(err)
	}
	if differs := compare(r.Testdata("records.txt"), records); differs != nil {
		t.Fatal(differs)
	}
	if r.Linear {
		checkFormat(t, dir, 2)
	}
	c := start(t, dir, opened)
	for i := range nodes {
		c.Start(i)
	}
	c.WaitReady()
	cl := c.Client()
	c.Eventually("no hints are left", func() bool {
		h, err := cl.Hints(t.Context())
		return err == nil && len(h.Hints) == 0 && len(h.Missing) == 0
	})
	if differs := compare(r.Testdata("buckets.txt"), listBuckets(t, cl)); differs != nil {
		t.Error(differs)
	}
	items, err := readItems(r.Testdata("items.json"))
	if err != nil || len(items) == 0 {
		t.Fatalf("%d items, %v", len(items), err)
	}
	if r.Linear {
		checkLinear(t, cl, linearBucket)
	}
	for _, i := range items {
		checkItem(t, cl, i)
	}
}

// checkFormat verifies that the data covers the given directory format.
func checkFormat(t *testing.T, dir string, format uint64) {
	t.Helper()
	s, err := storage.Open(storage.Options{Dir: filepath.Join(dir, nodeName(0))})
	if err != nil {
		t.Fatal(err)
	}
	if got := s.Identity().Format; got != format {
		t.Errorf("the directory has format %d, want %d", got, format)
	}
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
}

// checkItem reads an item from all its owners. What has not expired must be there, and the context of that time must still replace all
// that it was issued with.
func checkItem(t *testing.T, cl *client.Client, want item) {
	t.Helper()
	level := client.All
	if want.Bucket == linearBucket {
		level = client.Quorum // linearizable buckets reject the level all
	}
	got := read(t, cl, want.Bucket, want.key(), level)
	want.Versions = slices.DeleteFunc(want.Versions, func(v version) bool { return !v.Expires.IsZero() && v.Expires.Before(opened) })
	if !slices.Equal(got.Versions, want.Versions) {
		t.Errorf("%v has %+v, and had %+v", want, got.Versions, want.Versions)
	}
	seen, err := client.ParseContext(want.Context)
	if err != nil {
		t.Fatalf("%v: %v", want, err)
	}
	if _, err := cl.Put(t.Context(), want.Bucket, want.key(), []byte("successor"), client.WithContext(seen), client.W(level)); err != nil {
		t.Fatalf("%v: write with the context of that time: %v", want, err)
	}
	if after := read(t, cl, want.Bucket, want.key(), level); len(after.Versions) != 1 || after.Versions[0].Bytes != len("successor") {
		t.Errorf("%v has %+v after a write with the context of that time, which replaces all others", want, after.Versions)
	}
}

// compare holds a listing against a golden file, line by line, and returns the first difference.
func compare(file, got string) error {
	golden, err := os.ReadFile(file)
	if err != nil {
		return err
	}
	want, have := strings.Split(string(golden), "\n"), strings.Split(got, "\n")
	for i := range min(len(want), len(have)) {
		if want[i] != have[i] {
			return fmt.Errorf("%s, line %d:\n%s\nand now there is:\n%s", file, i+1, want[i], have[i])
		}
	}
	if len(want) != len(have) {
		return fmt.Errorf("%s has %d lines, and now there are %d", file, len(want), len(have))
	}
	return nil
}

// TestDamage changes one byte in the middle of each table and log that has records, and expects that it shows.
func TestDamage(t *testing.T) {
	dir := unpacked(t, release.First)
	files, err := filepath.Glob(filepath.Join(dir, "*", "db", "*.[sl][so][tg]"))
	if err != nil {
		t.Fatal(err)
	}
	files = slices.DeleteFunc(files, func(file string) bool {
		info, err := os.Stat(file)
		return err == nil && info.Size() < 1<<10 // the log of the node that was away
	})
	if want := 2*nodes - 1; len(files) != want {
		t.Fatalf("%d tables and logs with records, want %d: %v", len(files), want, files)
	}
	for _, file := range files {
		name, err := filepath.Rel(dir, file)
		if err != nil {
			t.Fatal(err)
		}
		t.Run(name, func(t *testing.T) {
			dir := unpacked(t, release.First)
			damaged := filepath.Join(dir, name)
			content, err := os.ReadFile(damaged)
			if err != nil {
				t.Fatal(err)
			}
			content[len(content)/2] ^= 1
			if err := os.WriteFile(damaged, content, 0o600); err != nil {
				t.Fatal(err)
			}
			records, err := list(dir)
			if err == nil {
				err = compare(release.First.Testdata("records.txt"), records)
			}
			if err == nil {
				t.Error("a changed byte does not show")
			}
			t.Log(err)
		})
	}
}
