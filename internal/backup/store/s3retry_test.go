package store

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/iotest"
	"time"

	"github.com/starling-db/starling/test/fake/faultys3"
)

// shortBudgetPolicy gives up soon on errors. Its timeouts are long, because the machine may be
// busy.
var shortBudgetPolicy = retryPolicy{
	minBackoff: time.Millisecond, maxBackoff: 10 * time.Millisecond,
	retryBudget: 100 * time.Millisecond, shortRetryBudget: 100 * time.Millisecond,
	stallTimeout: time.Minute, shortStallTimeout: time.Minute, maxStallTimeout: time.Minute,
}

// shortStallPolicy detects stalls soon and does not give up.
var shortStallPolicy = retryPolicy{
	minBackoff: time.Millisecond, maxBackoff: 10 * time.Millisecond, retryBudget: time.Minute,
	shortRetryBudget: time.Minute,
	stallTimeout:     100 * time.Millisecond, shortStallTimeout: 100 * time.Millisecond, maxStallTimeout: time.Minute,
}

func newFaultyS3Store(t *testing.T, policy retryPolicy) (*Store, *faultys3.Server) {
	server := faultys3.Start(t)
	return mustOpen(t, server.ArchiveURL, Options{CredentialsFile: server.Credentials, retry: policy}), server
}

func randomObject(size int) string {
	b := make([]byte, size)
	_, _ = rand.NewChaCha8([32]byte{}).Read(b) // never fails
	return string(b)
}

func TestEveryOperationSurvivesEveryFault(t *testing.T) {
	object := randomObject(10 << 10)
	for fault := faultys3.SlowDown; fault <= faultys3.Stall; fault++ {
		t.Run(fmt.Sprint(int(fault)), func(t *testing.T) {
			t.Parallel()
			s, server := newFaultyS3Store(t, shortStallPolicy)
			inject := func() { server.Inject(faultys3.Sequence(fault, fault)) }
			mustCreate(t, s, "kept", "kept")
			inject()
			if err := s.Create(t.Context(), "a", iotest.HalfReader(strings.NewReader(object)), int64(len(object))); err != nil {
				t.Fatal(err)
			}
			inject()
			if got := mustRead(t, s, "a", 3, 1<<20); got != object[3:] {
				t.Errorf("read %d bytes that differ from the %d written", len(got), len(object)-3)
			}
			inject()
			if err := s.Delete(t.Context(), "a"); err != nil {
				t.Error(err)
			}
			inject()
			if got := listNames(t, s, "", ""); !slices.Equal(got, []string{"kept"}) {
				t.Errorf("listed %q", got)
			}
		})
	}
}

func TestLockIsRetried(t *testing.T) {
	var requests atomic.Int32
	address, o := startFakeS3(t, func(w http.ResponseWriter, r *http.Request) bool {
		if r.Method != http.MethodPut || !r.URL.Query().Has("retention") {
			return false
		}
		if requests.Add(1) < 3 {
			w.WriteHeader(http.StatusServiceUnavailable)
		}
		return true
	})
	o.retry.retryBudget = time.Minute
	s := mustOpen(t, address, o)
	mustCreate(t, s, "a", "a")
	if err := s.Lock(t.Context(), "a", time.Now().Add(time.Hour)); err != nil || requests.Load() != 3 {
		t.Errorf("%d requests: %v", requests.Load(), err)
	}
}

func TestUploadWhoseResponseIsLost(t *testing.T) {
	for _, size := range []int{10, maxBufferedBytes + 1} {
		policy := shortBudgetPolicy
		policy.retryBudget, policy.shortRetryBudget = time.Minute, time.Minute
		s, server := newFaultyS3Store(t, policy)
		object := randomObject(size)
		reopen := func() (io.Reader, error) { return strings.NewReader(object), nil }
		server.Inject(onUploads(faultys3.Disconnect, faultys3.SlowDown, faultys3.LoseResponse))
		if err := s.Create(t.Context(), "a", ReopenableReader{Reader: strings.NewReader(object), Reopen: reopen},
			int64(size)); err != nil {
			t.Fatal(err)
		}
		if got := mustRead(t, s, "a", 0, 1<<30); got != object || server.Counts().Faults != 3 {
			t.Errorf("read %d of %d bytes after %+v", len(got), size, server.Counts())
		}
	}
}

// onUploads injects a sequence of faults into PUT requests.
func onUploads(faults ...faultys3.Fault) func(*http.Request) faultys3.Fault {
	next := faultys3.Sequence(faults...)
	return func(r *http.Request) faultys3.Fault {
		if r.Method != http.MethodPut {
			return faultys3.None
		}
		return next(r)
	}
}

// Encryption gives an object different bytes in each attempt. The server verifies the checksum.
func TestRetryHasItsOwnChecksum(t *testing.T) {
	s, server := newFaultyS3Store(t, longTimeoutPolicy)
	object := bytes.Repeat([]byte("a"), maxBufferedBytes+1)
	reread := func() (io.Reader, error) { return bytes.NewReader(object), nil }
	reopen := func() (io.Reader, error) {
		object[0]++
		return reread()
	}
	server.Inject(onUploads(faultys3.SlowDown))
	mustSucceed(t, s.Create(t.Context(), "a", ReopenableReader{bytes.NewReader(object), reopen, reread}, int64(len(object))))
	if got := mustRead(t, s, "a", 0, 2); got != string(object[:2]) {
		t.Errorf("the object starts with %q, want %q", got, object[:2])
	}
}

func TestUploadIsNotRetriedWithoutItsData(t *testing.T) {
	s, _ := newFaultyS3Store(t, shortBudgetPolicy)
	const size = maxBufferedBytes + 1
	gone := errors.New("gone")
	failing := ReopenableReader{Reader: io.MultiReader(strings.NewReader("a"), iotest.ErrReader(gone)),
		Reopen: func() (io.Reader, error) {
			t.Error("a failure of the source was retried")
			return nil, gone
		}}
	if err := s.Create(t.Context(), "a", failing, size); !errors.Is(err, gone) {
		t.Errorf("a failing source: %v", err)
	}
	failing.Reader = bytes.NewReader(make([]byte, size))
	failing.Reread = func() (io.Reader, error) { return iotest.ErrReader(gone), nil }
	if err := s.Create(t.Context(), "a", failing, size); !errors.Is(err, gone) {
		t.Errorf("a source that fails after its checksum: %v", err)
	}
	if got := listNames(t, s, "", ""); len(got) > 0 {
		t.Errorf("listed %q", got)
	}
}

// pagedStore returns a store with ten objects, whose listings have two objects per page.
func pagedStore(t *testing.T, choose func(*http.Request) faultys3.Fault) (s *Store, want []string) {
	s, server := newFaultyS3Store(t, shortStallPolicy)
	for i := range 10 {
		want = append(want, fmt.Sprint("log/", i))
		mustCreate(t, s, want[i], want[i])
	}
	server.Inject(func(r *http.Request) faultys3.Fault {
		r.URL.RawQuery += "&max-keys=2"
		return choose(r)
	})
	return s, want
}

func TestListingResumesAtEveryPage(t *testing.T) {
	s, want := pagedStore(t, faultys3.Sequence(slices.Repeat([]faultys3.Fault{
		faultys3.SlowDown, faultys3.TruncateResponse, faultys3.None,
	}, 5)...))
	if got := listNames(t, s, "log/", ""); !slices.Equal(got, want) {
		t.Errorf("listed %q", got)
	}
}

func TestCanceledListingFails(t *testing.T) {
	s, _ := pagedStore(t, faultys3.Sequence())
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var last error
	for _, last = range s.List(ctx, "", "") {
		cancel()
	}
	if !errors.Is(last, context.Canceled) {
		t.Errorf("an incomplete listing ended with %v", last)
	}
}

func TestBrokenReadIsNotTheEndOfTheObject(t *testing.T) {
	for _, then := range []faultys3.Fault{faultys3.Disconnect, faultys3.SlowDown, faultys3.TruncateResponse} {
		s, server := newFaultyS3Store(t, shortBudgetPolicy)
		mustCreate(t, s, "a", "0123456789")
		server.Inject(faultys3.Sequence(faultys3.TruncateResponse))
		r, err := s.Read(t.Context(), "a", 0, 10)
		if err != nil {
			t.Fatal(err)
		}
		server.Inject(func(*http.Request) faultys3.Fault { return then })
		_, err = io.ReadFull(r, make([]byte, 10))
		if err == nil || errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, ErrNotFound) {
			t.Errorf("fault %d: %v", then, err)
		}
		if err := r.Close(); err != nil {
			t.Error(err)
		}
	}
}

// TestReadIsResumedFromTheSameVersion replaces an object during an interrupted read. The read must
// fail instead of mixing two versions, even if the server ignores If-Match.
func TestReadIsResumedFromTheSameVersion(t *testing.T) {
	for _, honorsIfMatch := range []bool{true, false} {
		address, o := startFakeS3(t, func(w http.ResponseWriter, r *http.Request) bool {
			w.Header().Set("Last-Modified", time.Now().UTC().Format(http.TimeFormat))
			if r.Header.Get("Range") == "bytes=0-5" {
				w.Header().Set("ETag", `"old"`)
				w.Header().Set("Content-Length", "6")
				_, _ = io.WriteString(w, "old")
				return true
			}
			if got := r.Header.Get("If-Match"); got != `"old"` {
				t.Errorf("If-Match is %q", got)
			}
			if w.Header().Set("ETag", `"new"`); !honorsIfMatch {
				r.Header.Del("If-Match")
			}
			http.ServeContent(w, r, "", time.Now(), strings.NewReader("newnew"))
			return true
		})
		r, err := mustOpen(t, address, o).Read(t.Context(), "a", 0, 6)
		if err != nil {
			t.Fatal(err)
		}
		if got, err := io.ReadAll(r); string(got) != "old" || !errors.Is(err, errObjectReplaced) {
			t.Errorf("read %q, %v", got, err)
		}
	}
}

func TestPermanentErrorsAreNotRetried(t *testing.T) {
	for _, status := range []int{400, 403, 404, 405, 501} {
		var requests atomic.Int32
		address, o := startFakeS3(t, func(w http.ResponseWriter, r *http.Request) bool {
			requests.Add(1)
			return respondWithS3Error(w, r, status, "Rejected")
		})
		if _, err := mustOpen(t, address, o).Read(t.Context(), "a", 0, 1); err == nil || requests.Load() != 1 {
			t.Errorf("status %d: %d requests: %v", status, requests.Load(), err)
		}
	}
}

// TestClosedConnectionReportsExistingObject covers servers that reject a large upload by closing the
// connection before the client has read their response.
func TestClosedConnectionReportsExistingObject(t *testing.T) {
	s, server := newFaultyS3Store(t, shortBudgetPolicy)
	const size = maxBufferedBytes + 1
	if err := s.Create(t.Context(), "a", bytes.NewReader(make([]byte, size)), size); err != nil {
		t.Fatal(err)
	}
	server.Inject(faultys3.Sequence(faultys3.Disconnect))
	if err := s.Create(t.Context(), "a", bytes.NewReader(make([]byte, size)), size); !errors.Is(err, ErrExists) {
		t.Errorf("got %v, want ErrExists", err)
	}
}
