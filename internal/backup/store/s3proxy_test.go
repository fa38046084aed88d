package store

import (
	"errors"
	"io"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
)

const proxyPage = "<html><body><h1>Back soon</h1></body></html>"

// storeBehindProxy returns an S3 store that contains the object "a". Later requests go to proxy
// first, which returns true if it has responded.
func storeBehindProxy(t *testing.T, policy retryPolicy, proxy func(http.ResponseWriter, *http.Request) bool) *Store {
	var active atomic.Bool
	address, o := startFakeS3(t, func(w http.ResponseWriter, r *http.Request) bool {
		return active.Load() && proxy(w, r)
	})
	o.retry = longTimeoutPolicy
	mustCreate(t, mustOpen(t, address, o), "a", "0123456789")
	active.Store(true)
	o.retry = policy
	return mustOpen(t, address, o)
}

func respond(w http.ResponseWriter, status int, body string) bool {
	w.WriteHeader(status)
	_, _ = io.WriteString(w, body)
	return true
}

func TestProxyNotFoundIsNotAMissingObject(t *testing.T) {
	s := storeBehindProxy(t, shortBudgetPolicy, func(w http.ResponseWriter, _ *http.Request) bool {
		return respond(w, http.StatusNotFound, proxyPage)
	})
	for op, err := range runEachOperation(t.Context(), s) {
		if err == nil || errors.Is(err, ErrNotFound) {
			t.Errorf("%s: %v", op, err)
		}
	}
}

func TestProxyNotFoundDoesNotCauseAnOverwrite(t *testing.T) {
	var heads atomic.Int32
	s := storeBehindProxy(t, longTimeoutPolicy, func(w http.ResponseWriter, r *http.Request) bool {
		return r.Method == http.MethodHead && heads.Add(1) == 1 && respond(w, http.StatusNotFound, "")
	})
	err := s.Create(t.Context(), "a", strings.NewReader("other"), 5)
	if got := mustRead(t, s, "a", 0, 10); !errors.Is(err, ErrExists) || got != "0123456789" {
		t.Errorf("the object is %q after Create returned %v", got, err)
	}
}

func TestProxyPageIsNotAnEmptyListing(t *testing.T) {
	s := storeBehindProxy(t, shortBudgetPolicy, func(w http.ResponseWriter, _ *http.Request) bool {
		return respond(w, http.StatusOK, proxyPage)
	})
	if err := runEachOperation(t.Context(), s)["list"]; err == nil {
		t.Error("the listing succeeded")
	}
}

func TestIgnoredRangeIsNotData(t *testing.T) {
	s := storeBehindProxy(t, shortBudgetPolicy, func(_ http.ResponseWriter, r *http.Request) bool {
		r.Header.Del("Range")
		return false
	})
	if got := mustRead(t, s, "a", 0, 3); got != "012" {
		t.Errorf("read %q from the start", got)
	}
	if r, err := s.Read(t.Context(), "a", 5, 3); err == nil {
		got, _ := io.ReadAll(r)
		t.Errorf("read %q from offset 5", got)
		mustSucceed(t, r.Close())
	}
}

func TestServerThatIgnoresTheVersionsParameter(t *testing.T) {
	s := storeBehindProxy(t, shortBudgetPolicy, func(_ http.ResponseWriter, r *http.Request) bool {
		query := r.URL.Query()
		query.Del("versions")
		r.URL.RawQuery = query.Encode()
		return false
	})
	var last error
	for _, last = range s.Versions.List(t.Context(), "") {
	}
	if !errors.Is(last, errors.ErrUnsupported) {
		t.Errorf("listing versions: %v", last)
	}
}

func TestLocationErrorsOmitSecrets(t *testing.T) {
	for _, address := range []string{
		"s3://key:secret/1@vault/a", "s3://key:1/secret@vault/a", "S3://key:secret@vault/a", "s3://vault/a?access_key=secret",
		"s3://vault/a?endpoint=https://key:secret@127.0.0.1:1", "https://key:secret@127.0.0.1:1/vault",
	} {
		if _, err := Open(address, Options{}); err == nil || strings.Contains(err.Error(), "secret") {
			t.Errorf("%s: %v", address, err)
		}
	}
}
