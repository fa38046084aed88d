package data

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/storage"
)

// These buckets have discardedVersions versions whose values all three replicas have discarded.
const (
	expiredBucket       = "expired"
	expiredLinearBucket = "expired-linear"
	discardedVersions   = 3
)

// countDiscarded returns the number of items in s that have a discarded value.
func countDiscarded(t *testing.T, s *storage.Store) (n int) {
	t.Helper()
	buckets, err := s.Buckets()
	must(t, err)
	for _, bucket := range buckets {
		items, _, err := s.Range(t.Context(), storage.RangeRequest{Bucket: bucket})
		must(t, err)
		for _, item := range items {
			if item.State.HasDiscardedValue() {
				n++
			}
		}
	}
	return n
}

// checkArchivedDiscards checks that the full backups in dir contain the versions with discarded values.
func checkArchivedDiscards(t *testing.T, dir string) {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(dir, keyFile))
	must(t, err)
	key, err := archive.ParseKey(text)
	must(t, err)
	objects := os.DirFS(filepath.Join(dir, archiveDir))
	names, err := fs.Glob(objects, "*/base/*/*/*")
	must(t, err)
	discarded := map[string]bool{} // a partition can be in several backups
	for _, name := range names {
		content, err := fs.ReadFile(objects, name)
		must(t, err)
		_, nameInCluster, _ := strings.Cut(name, "/")
		object, err := key.Open(nameInCluster, func(from, size int64) (io.ReadCloser, error) {
			return io.NopCloser(io.NewSectionReader(bytes.NewReader(content), from, size)), nil
		})
		must(t, err)
		for item, err := range object.Items(0, object.NumBlocks()) {
			must(t, err)
			state, err := causal.DecodeState(item.State)
			must(t, err)
			if state.HasDiscardedValue() {
				discarded[fmt.Sprint(item.Bucket, item.Key)] = true
			}
		}
	}
	if len(discarded) != discardedVersions {
		t.Errorf("the full backups have %d discarded values, want %d", len(discarded), discardedVersions)
	}
}

// checkDiscardedItems checks that a discarded value is absent, and does not hide its sibling.
func checkDiscardedItems(t *testing.T, cl *client.Client) {
	t.Helper()
	ctx, alone := t.Context(), client.NewKey("alone", "")
	for _, c := range []struct {
		bucket string
		key    client.Key
		want   []string
	}{
		{expiredBucket, alone, nil},
		{expiredBucket, client.NewKey("with a sibling", ""), []string{"kept"}},
		{expiredLinearBucket, alone, nil},
	} {
		item, err := cl.Get(ctx, c.bucket, c.key)
		must(t, err)
		var got []string
		for _, v := range item.Versions {
			if !v.Tombstone {
				got = append(got, string(v.Value))
			}
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s/%v has the values %q, want %q", c.bucket, c.key, got, c.want)
		}
	}
	if _, err := cl.Touch(ctx, expiredBucket, alone, time.Hour); !errors.Is(err, client.ErrNotFound) {
		t.Errorf("a touch of a discarded value: %v, want %v", err, client.ErrNotFound)
	}
	if _, err := cl.Put(ctx, expiredLinearBucket, alone, []byte("new"), client.IfAbsent()); err != nil {
		t.Errorf("a put if the discarded value is absent: %v", err)
	}
}
