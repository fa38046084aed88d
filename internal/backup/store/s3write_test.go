package store

import (
	"errors"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
)

func TestCreateDoesNotOverwrite(t *testing.T) {
	forEachBackend(t, func(t *testing.T, s *Store) {
		mustCreate(t, s, "log/1", "first")
		if err := s.Create(t.Context(), "log/1", strings.NewReader("second"), 6); !errors.Is(err, ErrExists) {
			t.Errorf("creating an object again: %v", err)
		}
		before := mustRead(t, s, "log/1", 0, 10)
		mustSucceed(t, s.Replace(t.Context(), "log/1", strings.NewReader("third"), 5))
		if after := mustRead(t, s, "log/1", 0, 10); before != "first" || after != "third" {
			t.Errorf("%q before and %q after Replace", before, after)
		}
	})
}

func respondWithS3Error(w http.ResponseWriter, r *http.Request, status int, code string) bool {
	_, _ = io.Copy(io.Discard, r.Body)
	w.WriteHeader(status)
	_, _ = io.WriteString(w, "<Error><Code>"+code+"</Code></Error>")
	return true
}

func TestRetryDoesNotClaimAnotherWritersObject(t *testing.T) {
	var conflict atomic.Bool
	address, o := startFakeS3(t, func(w http.ResponseWriter, r *http.Request) bool {
		return conflict.Swap(false) && respondWithS3Error(w, r, http.StatusConflict, "ConditionalRequestConflict")
	})
	o.retry = longTimeoutPolicy
	s := mustOpen(t, address, o)
	mustCreate(t, s, "a", "theirs")
	conflict.Store(true)
	if err := s.Create(t.Context(), "a", strings.NewReader("ours"), 4); !errors.Is(err, ErrExists) {
		t.Errorf("got %v", err)
	}
}

// longTimeoutPolicy neither gives up nor times out on a busy machine.
var longTimeoutPolicy = retryPolicy{
	minBackoff: shortBudgetPolicy.minBackoff, maxBackoff: shortBudgetPolicy.maxBackoff,
	retryBudget:      shortBudgetPolicy.stallTimeout,
	shortRetryBudget: shortBudgetPolicy.stallTimeout, stallTimeout: shortBudgetPolicy.stallTimeout,
	shortStallTimeout: shortBudgetPolicy.stallTimeout,
	maxStallTimeout:   shortBudgetPolicy.stallTimeout,
}

func TestServerWithoutConditionalWritesOrVersions(t *testing.T) {
	var conditional atomic.Int32
	var broken atomic.Bool
	address, o := startFakeS3(t, func(w http.ResponseWriter, r *http.Request) bool {
		if r.Header.Get("If-None-Match") != "" {
			conditional.Add(1)
		} else if !r.URL.Query().Has("versions") && !broken.Load() {
			return false
		}
		return respondWithS3Error(w, r, http.StatusNotImplemented, "NotImplemented")
	})
	o.retry = longTimeoutPolicy
	s := mustOpen(t, address, o)
	broken.Store(true) // for a reason other than the header
	if err := s.Create(t.Context(), "a", strings.NewReader("a"), 1); err == nil {
		t.Error("an upload that the server rejects succeeded")
	}
	broken.Store(false)
	mustCreate(t, s, "a", "a")
	mustCreate(t, s, "b", "b")
	if got := listNames(t, s, "", ""); !slices.Equal(got, []string{"a", "b"}) || conditional.Load() != 2 {
		t.Errorf("listed %q after %d conditional requests, want 2", got, conditional.Load())
	}
	var last error
	for _, last = range s.Versions.List(t.Context(), "") {
	}
	if !errors.Is(last, errors.ErrUnsupported) {
		t.Errorf("listing versions: %v", last)
	}
}

func TestHiddenObjectsAreNotListed(t *testing.T) {
	address, o := startFakeS3(t, nil)
	s := mustOpen(t, address, o)
	for _, name := range []string{".DS_Store", "log/._1", "log/1"} {
		mustSucceed(t, s.Replace(t.Context(), name, strings.NewReader(name), int64(len(name))))
	}
	if got := listNames(t, s, "", ""); !slices.Equal(got, []string{"log/1"}) {
		t.Errorf("listed %q", got)
	}
}
