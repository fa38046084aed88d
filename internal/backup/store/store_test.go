package store

import (
	"bytes"
	"context"
	"errors"
	"io"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/johannesboyne/gofakes3"
	"github.com/johannesboyne/gofakes3/backend/s3mem"
	"go.uber.org/goleak"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// startFakeS3 starts a fake S3 server with the bucket "vault". If before is not nil, it receives
// each request first and returns true if it has responded.
func startFakeS3(t *testing.T, before func(http.ResponseWriter, *http.Request) bool) (address string, o Options) {
	t.Helper()
	backend := s3mem.New()
	if err := backend.CreateBucket("vault"); err != nil {
		t.Fatal(err)
	}
	serve := gofakes3.New(backend).Server()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if before == nil || !before(w, r) {
			serve.ServeHTTP(w, r)
		}
	}))
	t.Cleanup(func() {
		http.DefaultClient.CloseIdleConnections()
		server.Close()
	})
	file := filepath.Join(t.TempDir(), "credentials")
	if err := os.WriteFile(file, []byte("[default]\r\naws_access_key_id = key\r\naws_secret_access_key = secret\r\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	return "s3://vault/cluster/one?endpoint=" + server.URL + "&region=us-east-1", Options{
		CredentialsFile: file, retry: shortBudgetPolicy,
	}
}

func mustOpen(t *testing.T, address string, o Options) *Store {
	t.Helper()
	s, err := Open(address, o)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// forEachBackend runs test against a directory store and an S3 store.
func forEachBackend(t *testing.T, test func(t *testing.T, s *Store)) {
	t.Run("directory", func(t *testing.T) { test(t, mustOpen(t, "file://"+t.TempDir(), Options{})) })
	t.Run("s3", func(t *testing.T) {
		address, o := startFakeS3(t, nil)
		test(t, mustOpen(t, address, o))
	})
}

func mustCreate(t *testing.T, s *Store, name, object string) {
	t.Helper()
	if err := s.Create(t.Context(), name, strings.NewReader(object), int64(len(object))); err != nil {
		t.Fatal(err)
	}
}

func mustRead(t *testing.T, s *Store, name string, from, size int64) string {
	t.Helper()
	r, err := s.Read(t.Context(), name, from, size)
	if err != nil {
		t.Fatal(err)
	}
	b, err := io.ReadAll(r)
	if err := errors.Join(err, r.Close()); err != nil {
		t.Fatal(err)
	}
	return string(b)
}

func listNames(t *testing.T, s *Store, prefix, after string) (out []string) {
	t.Helper()
	for e, err := range s.List(t.Context(), prefix, after) {
		if err != nil {
			t.Fatal(err)
		}
		if e.Size != int64(len(e.Name)) || time.Since(e.ModTime).Abs() > time.Hour {
			t.Errorf("%+v", e)
		}
		out = append(out, e.Name)
	}
	return out
}

func TestCreateListReadDelete(t *testing.T) {
	forEachBackend(t, func(t *testing.T, s *Store) {
		all := []string{"archive", "log/a-b/1", "log/a/1", "log/a/2", "log/a/3/4", "log/a0", "pack/a/1"}
		for _, name := range []string{"log/a/2", "pack/a/1", "log/a0", "archive", "log/a-b/1", "log/a/3/4", "log/a/1"} {
			mustCreate(t, s, name, name)
		}
		for _, c := range []struct {
			prefix, after string
			want          []string
		}{
			{"", "", all},
			{"log/", "", all[1:6]},
			{"log/a", "", all[1:6]},
			{"log/a/", "", all[2:5]},
			{"log/a/", "log/a/1", all[3:5]},
			{"log/a/", "log/a/3", all[4:5]},
			{"", "log/a/3/4", all[5:]},
			{"", "log/a0", all[6:]},
			{"none/", "", nil},
		} {
			if got := listNames(t, s, c.prefix, c.after); !slices.Equal(got, c.want) {
				t.Errorf("prefix %q after %q: %q, want %q", c.prefix, c.after, got, c.want)
			}
		}
		mustCreate(t, s, "digits", "0123456789")
		for _, c := range []struct {
			from, size int64
			want       string
		}{{0, 10, "0123456789"}, {2, 3, "234"}, {8, 100, "89"}, {10, 5, ""}, {50, 5, ""}} {
			if got := mustRead(t, s, "digits", c.from, c.size); got != c.want {
				t.Errorf("%d bytes from %d on: %q, want %q", c.size, c.from, got, c.want)
			}
		}
		for range 2 {
			if err := s.Delete(t.Context(), "digits"); err != nil {
				t.Fatal(err)
			}
		}
		if _, err := s.Read(t.Context(), "digits", 0, 1); !errors.Is(err, ErrNotFound) || strings.Contains(err.Error(), "\n") {
			t.Errorf("an object that was deleted: %v", err)
		}
		large := bytes.Repeat([]byte("0123456789abcdef"), 20<<16) // 20 MiB
		if err := s.Create(t.Context(), "large", bytes.NewReader(large), int64(len(large))); err != nil {
			t.Fatal(err)
		}
		if got := mustRead(t, s, "large", 0, 1<<40); got != string(large) {
			t.Errorf("a large object has %d bytes, want %d", len(got), len(large))
		}
	})
}

// failingReader fails after some bytes.
type failingReader struct{ bytesLeft int }

func (b *failingReader) Read(p []byte) (int, error) {
	if b.bytesLeft == 0 {
		return 0, errors.New("the source is gone")
	}
	n := min(b.bytesLeft, len(p))
	b.bytesLeft -= n
	return n, nil
}

func TestCreateIsAtomic(t *testing.T) {
	forEachBackend(t, func(t *testing.T, s *Store) {
		if err := s.Create(t.Context(), "log/half", &failingReader{100}, 200); err == nil {
			t.Error("Create succeeded although the source failed halfway")
		}
		if err := s.Create(t.Context(), "log/short", strings.NewReader("abc"), 5); err == nil {
			t.Error("Create succeeded although the source was shorter than the given size")
		}
		if got := listNames(t, s, "", ""); len(got) > 0 {
			t.Errorf("listed %q", got)
		}
	})
}

func TestMissingDirectory(t *testing.T) {
	root := filepath.Join(t.TempDir(), "mount")
	s := mustOpen(t, root, Options{})
	if err := s.Create(t.Context(), "a/b", strings.NewReader(""), 0); !errors.Is(err, ErrNotFound) || !strings.Contains(err.Error(), root) {
		t.Errorf("create: %v", err)
	}
	var listErrs []error
	for _, err := range s.List(t.Context(), "", "") {
		listErrs = append(listErrs, err)
	}
	if len(listErrs) != 1 || !errors.Is(listErrs[0], ErrNotFound) {
		t.Errorf("list: %v, want one ErrNotFound", listErrs)
	}
	if _, err := os.Stat(root); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("the missing directory was created: %v", err)
	}
}

func TestTemporaryFilesAreNotListed(t *testing.T) {
	root := t.TempDir()
	s := mustOpen(t, root, Options{})
	mustCreate(t, s, "log/1", "log/1")
	if err := os.WriteFile(filepath.Join(root, "log", tempPrefix+"2"), []byte("ha"), 0o600); err != nil {
		t.Fatal(err)
	}
	if got := listNames(t, s, "", ""); !slices.Equal(got, []string{"log/1"}) {
		t.Errorf("listed %q", got)
	}
	mustCreate(t, s, "log/2", "log/2")
	if got := mustRead(t, s, "log/2", 0, 10); got != "log/2" {
		t.Errorf("the retry wrote %q", got)
	}
}

func TestS3Errors(t *testing.T) {
	status, code := 0, ""
	address, o := startFakeS3(t, func(w http.ResponseWriter, _ *http.Request) bool {
		if status == 0 {
			return false
		}
		w.WriteHeader(status)
		_, _ = io.WriteString(w, "<Error><Code>"+code+"</Code><Message>because</Message></Error>")
		return true
	})
	s := mustOpen(t, address, o)
	for _, c := range []struct {
		status int
		code   string
		want   error
	}{{403, "AccessDenied", ErrDenied}, {403, "SignatureDoesNotMatch", ErrDenied}, {404, "NoSuchBucket", ErrNotFound}, {503, "SlowDown", nil}} {
		status, code = c.status, c.code
		_, readErr := s.Read(t.Context(), "a", 0, 1)
		var listErr error
		for _, err := range s.List(t.Context(), "", "") {
			listErr = err
		}
		for what, err := range map[string]error{"create": s.Create(t.Context(), "a", strings.NewReader("a"), 1), "read": readErr, "list": listErr} {
			if err == nil || c.want != nil && !errors.Is(err, c.want) || c.want == nil && (errors.Is(err, ErrDenied) || errors.Is(err, ErrNotFound)) {
				t.Errorf("%s, %s: %v", what, c.code, err)
			}
			if err != nil && (!strings.Contains(err.Error(), "s3://vault/cluster/one") || strings.Contains(err.Error(), "secret")) {
				t.Errorf("%s, %s: error %q must contain the location but no secret", what, c.code, err)
			}
		}
	}
	status = 0
	mustCreate(t, s, "a", "a") // the store has recovered
	if err := os.Remove(o.CredentialsFile); err != nil {
		t.Fatal(err)
	}
	if err := s.Create(t.Context(), "b", strings.NewReader("b"), 1); !errors.Is(err, ErrDenied) ||
		!strings.Contains(err.Error(), o.CredentialsFile) {
		t.Errorf("without credentials: %v", err)
	}
}

func TestCredentialsAreReloaded(t *testing.T) {
	seen := ""
	address, o := startFakeS3(t, func(_ http.ResponseWriter, r *http.Request) bool {
		seen = r.Header.Get("Authorization")
		return false
	})
	s := mustOpen(t, address, o)
	mustCreate(t, s, "a", "a")
	if !strings.Contains(seen, "Credential=key/") {
		t.Errorf("signed by %q", seen)
	}
	if err := os.WriteFile(o.CredentialsFile, []byte("[default]\naws_access_key_id=next\naws_secret_access_key=secret\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := os.Chtimes(o.CredentialsFile, time.Time{}, time.Now().Add(time.Minute)); err != nil {
		t.Fatal(err)
	}
	if mustCreate(t, s, "b", "b"); !strings.Contains(seen, "Credential=next/") {
		t.Errorf("signed by %q", seen)
	}
}

func TestCreateLocksObject(t *testing.T) {
	until := ""
	address, o := startFakeS3(t, func(_ http.ResponseWriter, r *http.Request) bool {
		if r.Method == http.MethodPut {
			until = r.Header.Get("X-Amz-Object-Lock-Retain-Until-Date")
		}
		return false
	})
	o.ObjectLockDuration, o.Now = 48*time.Hour, func() time.Time { return time.Date(2026, 5, 4, 12, 0, 0, 0, time.UTC) }
	if mustCreate(t, mustOpen(t, address, o), "a", "a"); until != "2026-05-06T12:00:00Z" {
		t.Errorf("locked until %q", until)
	}
}

func TestOpenParsesLocation(t *testing.T) {
	for address, want := range map[string]string{
		"/var/backups": "file:///var/backups", "file:///var/backups": "file:///var/backups", "s3://vault": "s3://vault", "s3://vault/a/c/": "s3://vault/a/c",
	} {
		if s, err := Open(address, Options{}); err != nil || s.Location != want {
			t.Errorf("%s: %+v, %v", address, s, err)
		}
	}
	for address, want := range map[string]string{
		"": "must be a directory", "file://var/backups": "must be a directory", "gs://b": "must be a directory", "s3:///a": "the S3 bucket name is missing",
		"s3://key:secret@b/a": "must not contain credentials", "s3://vault/a?endpiont=x": "endpiont", "s3://a_b": "Bucket name", "s3://vault?endpoint=host:9000": "https://HOST:PORT",
	} {
		if _, err := Open(address, Options{}); err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "secret") {
			t.Errorf("%q: %v, want %q", address, err, want)
		}
	}
	if _, err := Open("/a", Options{ObjectLockDuration: time.Hour}); err == nil {
		t.Error("Open accepted object locking for a directory")
	}
	if err := mustOpen(t, t.TempDir(), Options{}).
		Lock(context.Background(), "a", time.Now()); !errors.Is(err, errors.ErrUnsupported) {
		t.Errorf("lock: %v", err)
	}
}
