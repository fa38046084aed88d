//go:build unix

package s3server

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"

	"github.com/starling-db/starling/internal/backup/store"
)

func create(t *testing.T, s *store.Store, name, content string) error {
	return s.Create(t.Context(), name, strings.NewReader(content), int64(len(content)))
}

func replace(t *testing.T, s *store.Store, name, content string) error {
	return s.Replace(t.Context(), name, strings.NewReader(content), int64(len(content)))
}

// contentOrError returns the content of a read, or its error as text.
func contentOrError(r io.ReadCloser, err error) string {
	var b []byte
	if err == nil {
		b, err = io.ReadAll(r)
		err = errors.Join(err, r.Close())
	}
	if err != nil {
		return "error: " + err.Error()
	}
	return string(b)
}

func list(t *testing.T, s *store.Store, prefix, after string) (names []string) {
	t.Helper()
	for e, err := range s.List(t.Context(), prefix, after) {
		must(t, err)
		names = append(names, e.Name)
	}
	return names
}

func TestStoreContract(t *testing.T) {
	s := start(t).openStore(maintenanceUser, time.Hour)
	all := []string{"archive", "log/a/1", "log/a/1+2", "log/a/2", "log/b/1", "note/a"}
	for _, name := range slices.Backward(all) {
		must(t, create(t, s, name, "0123456789"))
	}
	for query, want := range map[[2]string][]string{
		{"", ""}: all, {"log/", ""}: all[1:5], {"log/a/", "log/a/1+2"}: all[3:4], {"", "log0"}: all[5:], {"none/", ""}: nil,
	} {
		if got := list(t, s, query[0], query[1]); !slices.Equal(got, want) {
			t.Errorf("listing %q: %q, want %q", query, got, want)
		}
	}
	for r, want := range map[[2]int64]string{{0, 10}: "0123456789", {2, 3}: "234", {8, 100}: "89", {10, 5}: "", {50, 5}: ""} {
		if got := contentOrError(s.Read(t.Context(), "log/a/1+2", r[0], r[1])); got != want {
			t.Errorf("reading %v: %q, want %q", r, got, want)
		}
	}
	large := strings.Repeat("0123456789abcdef", 20<<16)
	must(t, create(t, s, "large", large))
	if got := contentOrError(s.Read(t.Context(), "large", 0, 1<<40)); got != large {
		t.Errorf("a large object has %d bytes, want %d", len(got), len(large))
	}
	if err := create(t, s, "large", large+"more"); !errors.Is(err, store.ErrExists) {
		t.Errorf("creating a large object again: %v", err)
	}
	if err := s.Create(t.Context(), "short", strings.NewReader(large), int64(len(large))+1); err == nil {
		t.Error("an incomplete object was accepted")
	}
	must(t, s.Delete(t.Context(), "large"), s.Delete(t.Context(), "large"), s.Delete(t.Context(), "never"))
	for _, name := range []string{"large", "short"} {
		if _, err := s.Read(t.Context(), name, 0, 1); !errors.Is(err, store.ErrNotFound) {
			t.Errorf("reading %s: %v", name, err)
		}
	}
	must(t, create(t, s, "large", "a deleted name can be used again"))
}

func TestCreateHasOneWinner(t *testing.T) {
	s, errs := start(t).openStore(nodeUser, time.Hour), make([]error, 8)
	var writers sync.WaitGroup
	for i := range errs {
		writers.Go(func() { errs[i] = create(t, s, "log/1", fmt.Sprint(i)) })
	}
	writers.Wait()
	winner := contentOrError(s.Read(t.Context(), "log/1", 0, 10))
	for i, err := range errs {
		if won := fmt.Sprint(i) == winner; won && err != nil || !won && !errors.Is(err, store.ErrExists) {
			t.Errorf("writer %d, with content %q stored: %v", i, winner, err)
		}
	}
}

func TestListAndReadObjectVersions(t *testing.T) {
	s := start(t).openStore(maintenanceUser, time.Hour).Sub("log")
	must(t, create(t, s, "a", "a1"), replace(t, s, "a", "a2"), replace(t, s, "a", "a3"))
	must(t, create(t, s, "b", "b1"), s.Delete(t.Context(), "b"), create(t, s, "c", "c1"))
	var got []string
	for v, err := range s.Versions.List(t.Context(), "") {
		must(t, err)
		got = append(got, fmt.Sprint(v.Name, " ",
			contentOrError(s.Versions.Read(t.Context(), v.Name, v.ID, 0, v.Size)), " ", v.IsCurrent))
	}
	if want := []string{"a a3 true", "a a2 false", "a a1 false", "b b1 false", "c c1 true"}; !slices.Equal(got, want) {
		t.Errorf("versions %q, want %q", got, want)
	}
}

func TestObjectLockRetention(t *testing.T) {
	server := start(t)
	s := server.openStore(maintenanceUser, 0)
	must(t, create(t, server.openStore(nodeUser, time.Hour), "locked", "x"), create(t, s, "unlocked", "x"))
	if left := server.remainingLockTime("locked"); left.Round(time.Hour) != time.Hour {
		t.Errorf("a new object is locked for %v", left)
	}
	for _, name := range []string{"locked", "unlocked"} {
		must(t, s.Lock(t.Context(), name, time.Now().Add(48*time.Hour)), s.Lock(t.Context(), name, time.Now().Add(2*time.Hour)))
		if left := server.remainingLockTime(name); left.Round(time.Hour) != 48*time.Hour {
			t.Errorf("%s is locked for %v, want the longer period", name, left)
		}
	}
	for v, err := range s.Versions.List(t.Context(), "") {
		must(t, err)
		if server.admin.RemoveObject(t.Context(), bucket, prefix+v.Name, minio.RemoveObjectOptions{VersionID: v.ID}) == nil {
			t.Errorf("the locked version of %s was removed", v.Name)
		}
	}
}

func TestPolicyRestrictsNodes(t *testing.T) {
	s := start(t).openStore(nodeUser, time.Hour)
	must(t, create(t, s, "cluster/log/1", "x"), create(t, s, "cluster/note/drill-1", "x"))
	for what, err := range map[string]error{
		"delete": s.Delete(t.Context(), "cluster/log/1"), "marker": create(t, s, "archive", "x"),
		"retention rule": create(t, s, "cluster/note/keep-daily", "x"), "coverage note": create(t, s, "cluster/note/whole-1", "x"),
	} {
		if !errors.Is(err, store.ErrDenied) {
			t.Errorf("%s: %v", what, err)
		}
	}
}
